"""Masks the parts of one record: its key, its value and its headers."""

import re
from collections.abc import Callable, Collection, Container, Iterator, Mapping, Sequence
from functools import lru_cache, partial
from typing import NamedTuple

from millstream.record.reserved_headers import (
    CELERY_HEADER,
    RESERVED_HEADERS,
    has_reserved_form,
)
from millstream_server.logs.formats.headers import Headers
from millstream_server.logs.formats.table import ALIASES
from millstream_server.logs.masking.binary import (
    CONTROL_BYTES,
    KEY_SCHEMA_NAME,
    VALUE_SCHEMA_NAME,
    has_controls,
    header_part,
    is_binary_header,
    is_binary_key,
    is_binary_value,
)
from millstream_server.logs.masking.binary_parts import BinaryMask, is_overwritten
from millstream_server.logs.masking.celery_envelopes import outside_reserved_members
from millstream_server.logs.masking.finder import finder_for
from millstream_server.logs.masking.findings import PASSES_MAX, Finding, findings_at, replaced
from millstream_server.logs.masking.format_fields import FormatFields
from millstream_server.logs.masking.json_text import may_have_json
from millstream_server.logs.masking.rule import MaskRule
from millstream_server.logs.parsers.matching.parser_set import ParserSet

RawHeader = tuple[bytes, bytes | None]

# In a query, these names stand for the record's key and for its headers.
_KEY_FIELD = "key"
_HEADER_PREFIX = b"headers."
_NOT_PLAIN = CONTROL_BYTES + b"\x1b\\%"


class RawRecord(NamedTuple):
    """The parts of a record that may have secrets. The names of headers need not be UTF-8."""

    key: bytes | None
    value: bytes | None
    headers: list[RawHeader]

    def text_headers(self, errors: str = "replace") -> Headers:
        """Return the headers with decoded names."""
        return [(name.decode("utf-8", errors), value) for name, value in self.headers]


class StoredPart(NamedTuple):
    """A key, a value or the value of a header, after a mask."""

    data: bytes
    #: True if it is binary, and still has a secret.
    has_secret: bool


class RecordMask:
    """A mask that is ready for the records of one topic."""

    def __init__(self, rule: MaskRule, parsers: ParserSet) -> None:
        self.rule = rule
        # A query for ``host`` also finds ``hostname``, so both must be masked.
        names = [name for field in rule.fields for name in (field, *ALIASES.get(field, ()))]
        self.finder = finder_for(rule.detectors, tuple(names), rule.regexes)
        self.binary = BinaryMask(rule.detectors, tuple(names), rule.regexes)
        self._format_fields = FormatFields(rule.fields, parsers)
        #: Like the hints of the finder, for the value of a record.
        self.value_hints = [*self.finder.hints, *filter(None, [self._format_fields.hint])]
        #: False if ``masked_values`` ignores the headers.
        self.needs_headers = bool(parsers and self._format_fields.hint)
        self.masks_whole_key = _KEY_FIELD in rule.fields

    def masked_records(self, records: Sequence[RawRecord], *, may_grow: bool) -> list[RawRecord]:
        """Mask all parts of a few records as text, for ``stored_record``."""
        distinct = {header for record in records for header in record.headers}
        new_headers = {}
        if self._may_change(distinct):
            new_headers = {each: self._masked_pair(*each, may_grow=may_grow) for each in distinct}
        return [self._masked_record(each, new_headers, may_grow=may_grow) for each in records]

    def _masked_record(
        self, record: RawRecord, new_headers: Mapping[RawHeader, RawHeader], *, may_grow: bool
    ) -> RawRecord:
        key, value, headers = record
        if value and any(hint.search(value) for hint in self.value_hints):
            own_headers = record.text_headers() if self.needs_headers else ()
            value = self._masked_value(value, own_headers, may_grow=may_grow)
        if key and (self.masks_whole_key or self.finder.may_find(key)):
            key = self.masked_key(key, may_grow=may_grow)
        if new_headers:
            headers = [new_headers[header] for header in headers]
        return RawRecord(key, value, headers)

    def _may_change(self, headers: Collection[RawHeader]) -> bool:
        if any(self.header_name_match(name) for name, _ in headers):
            return True
        return self.finder.may_find(b"\n".join([part or b"" for each in headers for part in each]))

    def _masked_pair(self, name: bytes, value: bytes | None, *, may_grow: bool) -> RawHeader:
        if not self._may_change([(name, value)]):
            return name, value
        name, masked = self.masked_header(name, value or b"", may_grow=may_grow)
        return name, None if value is None else masked

    def masked_text(self, text: bytes, *, may_grow: bool, header: str = "") -> bytes:
        """Return a text without secrets, apart from the fields that only a format supplies.
        ``header`` names the header whose value the text is."""
        for _ in range(PASSES_MAX):
            findings = self._find(text, header)
            if not findings:
                break
            text = replaced(self.rule, text, findings, may_grow=may_grow)
            if not self.finder.may_find(text):
                break
        return text

    def masked_values(
        self, values: Sequence[bytes], headers: Sequence[Headers], *, may_grow: bool
    ) -> list[bytes]:
        """Return the values of some records without secrets. The headers select their parsers."""
        # No shape crosses a zero byte, so the plain values can share the calls of one text.
        plain = [each for each in values if _is_plain(each)] if self.finder.has_only_shapes else []
        masked = {}
        if plain:
            joined = self.masked_text(b"\0".join(plain), may_grow=may_grow)
            masked = dict(zip(plain, joined.split(b"\0"), strict=True))
        return [
            masked.get(value) or self._masked_value(value, own_headers, may_grow=may_grow)
            for value, own_headers in zip(values, headers, strict=True)
        ]

    def _masked_value(self, value: bytes, headers: Headers, *, may_grow: bool) -> bytes:
        # These come first, because a line may lose its format with its other secrets.
        if findings := self._format_fields_in(value, headers):
            value = replaced(self.rule, value, findings, may_grow=may_grow)
        return self.masked_text(value, may_grow=may_grow)

    def masked_key(self, key: bytes, *, may_grow: bool) -> bytes:
        """Return a record's key without secrets."""
        if self.masks_whole_key:
            return replaced(self.rule, key, _whole(key), may_grow=may_grow)
        return self.masked_text(key, may_grow=may_grow)

    def masked_header(self, name: bytes, value: bytes, *, may_grow: bool) -> tuple[bytes, bytes]:
        """Return the name and the value of a header without secrets."""
        header = name.decode(errors="replace")
        if has_reserved_form(header, value):
            return name, value
        is_reserved = header in RESERVED_HEADERS
        masked_name = name if is_reserved else self.masked_text(name, may_grow=may_grow)
        if self._masks_whole(name, value):
            return masked_name, replaced(self.rule, value, _whole(value), may_grow=may_grow)
        value = replaced(self.rule, value, self._named_parts(name, value), may_grow=may_grow)
        return masked_name, self.masked_text(value, may_grow=may_grow, header=header)

    def header_name_match(self, name: bytes) -> re.Match[bytes] | None:
        """Return a match if the values of a header may be masked because of its name."""
        return self.finder.names.match(_HEADER_PREFIX + name)

    def stored_record(
        self, sent: RawRecord, masked: RawRecord, *, is_log_topic: bool
    ) -> tuple[RawRecord, str]:
        """Return the record to store, as ``mask_columns`` does for many, and the name of its first
        binary part that still has a secret, or else "". ``masked`` has been masked as text."""
        names = dict(sent.headers)
        key, value, _ = masked
        parts = []
        if sent.value:
            own_headers = sent.text_headers() if self.needs_headers else ()
            value, has_secret = self.stored_value(
                sent.value, value or b"", names, own_headers, is_log_topic=is_log_topic
            )
            parts += ["value"] * has_secret
        if sent.key:
            key, has_secret = self.stored_key(
                sent.key, key or b"", names, is_log_topic=is_log_topic
            )
            parts += ["key"] * has_secret
        headers = []
        for (name, old), (new_name, new) in zip(sent.headers, masked.headers, strict=True):
            stored = self.stored_header(name, old or b"", new or b"", is_log_topic=is_log_topic)
            headers.append((new_name, None if old is None else stored.data))
            if stored.has_secret:
                parts.append(header_part(new_name))
        return RawRecord(key, value, headers), parts[0] if parts else ""

    def stored_value(
        self,
        sent: bytes,
        masked: bytes,
        names: Container[bytes],
        headers: Headers,
        *,
        is_log_topic: bool,
    ) -> StoredPart:
        """Like ``stored_record``, for a value. ``names`` has the headers that name a schema."""
        if not is_binary_value(sent, names, is_log_topic=False):
            return StoredPart(masked, has_secret=False)
        if is_binary_value(sent, names, is_log_topic=is_log_topic):
            return self._unchanged(sent, masked)
        return self._overwritten(sent, partial(self._in_value, headers=headers))

    def stored_key(
        self, sent: bytes, masked: bytes, names: Container[bytes], *, is_log_topic: bool
    ) -> StoredPart:
        """Like ``stored_value``, for a key."""
        if not is_binary_key(sent, names, is_log_topic=False):
            return StoredPart(masked, has_secret=False)
        if is_binary_key(sent, names, is_log_topic=is_log_topic):
            return self._unchanged(sent, masked)
        return self._overwritten(sent, self._in_key)

    def stored_header(
        self, name: bytes, sent: bytes, masked: bytes, *, is_log_topic: bool
    ) -> StoredPart:
        """Like ``stored_value``, for the value of a header."""
        if not is_binary_header(name, sent, is_log_topic=False):
            return StoredPart(masked, has_secret=False)
        if is_binary_header(name, sent, is_log_topic=is_log_topic):
            return self._unchanged(sent, masked)
        return self._overwritten(sent, partial(self._in_header, name))

    def _unchanged(self, sent: bytes, masked: bytes) -> StoredPart:
        return StoredPart(sent, masked != sent or self.binary.has_hidden_secret(sent))

    def _overwritten(self, sent: bytes, find: Callable[[bytes], list[Finding]]) -> StoredPart:
        data = self.binary.overwritten(sent, find)
        return StoredPart(data, any(self.binary.irreplaceable_in(data)))

    def secrets_in(
        self, key: bytes | None, value: bytes, headers: Headers, *, reads_formats: bool = True
    ) -> Iterator[bytes]:
        """Yield the values that masking would replace in a record, or reject it for. Without
        ``reads_formats``, binary data has neither a known format nor the names of secrets."""
        parts = list(_binary_parts(key or b"", value, headers))
        for finding in self._findings(key or b"", value, headers):
            if not (reads_formats and parts and is_overwritten(finding.value)):
                yield finding.value
        for data, has_schema in parts:
            if reads_formats or has_schema or has_controls(data):
                yield from (finding.value for finding in self.binary.in_guessed_strings(data))
            if reads_formats:
                yield from (finding.value for finding in self.binary.in_strings_and_names(data))

    def _findings(self, key: bytes, value: bytes, headers: Headers) -> Iterator[Finding]:
        yield from self._in_value(value, headers)
        yield from self._in_key(key)
        for text, content in headers:
            name = text.encode(errors="replace")
            if text not in RESERVED_HEADERS:
                yield from self._in_text(name)
            if not has_reserved_form(text, content or b""):
                yield from self._in_header(name, content or b"")

    def _in_value(self, value: bytes, headers: Headers) -> list[Finding]:
        return self._in_text(value) + self._format_fields_in(value, headers)

    def _in_key(self, key: bytes) -> list[Finding]:
        return _whole(key) if self.masks_whole_key else self._in_text(key)

    def _in_header(self, name: bytes, value: bytes) -> list[Finding]:
        if self._masks_whole(name, value):
            return _whole(value)
        return self._named_parts(name, value) + self._in_text(value, name.decode(errors="replace"))

    def _format_fields_in(self, value: bytes, headers: Headers) -> list[Finding]:
        hint = self._format_fields.hint
        return self._format_fields.find(value, headers) if hint and hint.search(value) else []

    def _in_text(self, text: bytes, header: str = "") -> list[Finding]:
        return self._find(text, header) if text and self.finder.may_find(text) else []

    def _find(self, text: bytes, header: str) -> list[Finding]:
        findings = self.finder.find(text)
        if findings and header == CELERY_HEADER:
            return outside_reserved_members(text, findings)
        return findings

    def _named_parts(self, name: bytes, value: bytes) -> list[Finding]:
        found = self.header_name_match(name)
        return findings_at(value, self.finder.names.parts(found, value)) if found else []

    def _masks_whole(self, name: bytes, value: bytes) -> bool:
        found = self.header_name_match(name)
        return found is not None and self.finder.names.masks(found, value)


@lru_cache(maxsize=256)
def record_mask(rule: MaskRule, parsers: ParserSet) -> RecordMask:
    """Return the compiled form of a valid rule."""
    return RecordMask(rule, parsers)


def _binary_parts(key: bytes, value: bytes, headers: Headers) -> Iterator[tuple[bytes, bool]]:
    """Yield the parts of a record that are binary in any kind of topic, each with whether a header
    names its schema."""
    pairs = [(name.encode(errors="replace"), content or b"") for name, content in headers]
    names = dict(pairs)
    if is_binary_value(value, names, is_log_topic=False):
        yield value, VALUE_SCHEMA_NAME in names
    if is_binary_key(key, names, is_log_topic=False):
        yield key, KEY_SCHEMA_NAME in names
    for name, data in pairs:
        if is_binary_header(name, data, is_log_topic=False):
            yield data, False


def _is_plain(text: bytes) -> bool:
    """True if a text certainly has no JSON, no escape and no control byte."""
    if len(text.translate(None, _NOT_PLAIN)) < len(text) or b"#0" in text:
        return False
    return not may_have_json(text)


def _whole(text: bytes) -> list[Finding]:
    return findings_at(text, [(0, len(text))])
