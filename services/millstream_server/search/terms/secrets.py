"""The terms that find the records that a mask would change, such as ``secret=<email>``.

A mask reads the content of a field of bytes, which the decoded text has only in Base64. These terms
therefore also search the stored bytes of a ``DecodedLine``.
"""

import re
from base64 import b64decode
from collections.abc import Iterator
from typing import TYPE_CHECKING

from millstream_server.logs.columns.cells import Booleans, CellTable, MatchVerdict
from millstream_server.logs.fields.extraction.parsed_line import DecodedLine, ParsedLine
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.logs.masking.replacements import REPLACEMENT_PREFIX
from millstream_server.logs.masking.rule import MaskRule, check_rule
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet
from millstream_server.search.terms.operators import leaves_of
from millstream_server.search.terms.term import FieldCondition, Term

if TYPE_CHECKING:
    import pyarrow as pa

    from millstream_server.logs.masking.records import RecordMask

#: The keyword of the term whose text is a regular expression.
REGEX_KEYWORD = "secret_regex"
_BARE_NAME = re.compile(r"[\w.@/-]+")
_ESCAPE_OR_QUOTE = re.compile(r'\\.|"', re.DOTALL)
_BASE64 = re.compile(rb'(?<![^"])[A-Za-z0-9+/]{2,}+={0,2}(?![^"])')


class HasSecret:
    """``secret=<detector>``, ``secret_field=<name>`` or ``secret_regex=<"expression">``"""

    def __init__(self, keyword: str, text: str, *, reads_formats: bool = True) -> None:
        """Raises ValueError if a mask could not have this detector, field or expression.
        ``reads_formats`` is that of ``RecordMask.secrets_in``."""
        self._reads_formats = reads_formats
        if keyword == REGEX_KEYWORD:
            plain = _ESCAPE_OR_QUOTE.sub(lambda found: found[0].replace('\\"', '"'), text)
            self._rule = MaskRule(keyword, regexes=(plain,))
        elif keyword == "secret_field":
            self._rule = MaskRule(keyword, fields=(text,))
        else:
            self._rule = MaskRule(keyword, detectors=(text,))
        check_rule(self._rule)

    @property
    def field_names(self) -> tuple[str, ...]:
        """The names whose values are secrets, at any depth."""
        return self._rule.fields

    def mask_for(self, parsers: ParserSet) -> "RecordMask":
        """Return the compiled mask for a topic."""
        # Loading the engine would delay the start of every broker.
        from millstream_server.logs.masking.records import record_mask

        return record_mask(self._rule, parsers)

    def candidates_in(self, stored: "pa.Array", parsers: ParserSet) -> Booleans:
        """Return the items of a column of stored bytes that may have a secret."""
        from millstream_server.logs.masking.columns import stored_candidates

        return stored_candidates(self.mask_for(parsers), stored)

    def matches(self, line: ParsedLine) -> bool:
        return next(self._secrets_in(line), None) is not None

    def decide(self, table: CellTable) -> MatchVerdict:
        return table.undecided()

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        return (secret.decode(errors="replace") for secret in self._secrets_in(line))

    def required(self) -> Requirements:
        """Escapes can hide every literal, so a scan tests the mask's own hints instead."""
        return ()

    def conditions(self) -> Iterator[FieldCondition]:
        return iter(())

    def _secrets_in(self, line: ParsedLine) -> Iterator[bytes]:
        parts = (
            (line.resolved_key, line.resolved_value) if self.field_names else (line.key, line.value)
        )
        yield from self._mask_of(line).secrets_in(
            *parts, line.headers, reads_formats=self._reads_formats
        )
        if isinstance(line, DecodedLine):
            original = line.original
            mask = self._mask_of(original)
            key = b"" if mask.masks_whole_key else _further_bytes(original.key, line.key)
            value = _further_bytes(original.value, line.value)
            if key or value:  # The decoded text shows the values of the names in these bytes.
                yield from mask.secrets_in(key, value, line.headers, reads_formats=False)
            for content in _fields_of_bytes(key, line.key) + _fields_of_bytes(value, line.value):
                if self._rule.regexes:  # An expression may rely on the boundaries of a field.
                    yield from mask.secrets_in(None, content, (), reads_formats=False)
                if self._reads_formats:
                    yield from (each.value for each in mask.binary.in_strings_and_names(content))

    def _mask_of(self, line: ParsedLine) -> "RecordMask":
        return self.mask_for(line.parsers if isinstance(line.parsers, ParserSet) else NO_PARSERS)


def secret_terms(term: Term | None) -> list[HasSecret]:
    """Return the terms for secrets in a query."""
    return [leaf for leaf in leaves_of(term) if isinstance(leaf, HasSecret)] if term else []


def _further_bytes(stored: bytes | None, text: bytes | None) -> bytes:
    """Return the stored bytes of a key or value, or none if its decoded text shows them all.

    The masked strings are left out. Without a delimiter, the field after ``password=MASKED-p``
    would read as the rest of a password."""
    if not stored or not text or stored.endswith(text):
        return b""
    if REPLACEMENT_PREFIX in text:
        strings = {
            each.encode(errors="replace")
            for each in ParsedLine("", None, text, (), is_event=True).texts()
        }
        for string in sorted(strings, key=len, reverse=True):
            if REPLACEMENT_PREFIX in string:
                stored = stored.replace(string, b"\0")
    return stored


def _fields_of_bytes(stored: bytes, text: bytes | None) -> list[bytes]:
    """Return the contents of the strings of a decoded text that are Base64 of its stored bytes."""
    words = _BASE64.findall(text) if stored and text else ()
    contents = (b64decode(word) for word in words if not len(word) % 4)
    return [content for content in contents if content in stored]


def query_of_mask(rule: MaskRule) -> str:
    """Return the query for the records that a valid mask would change."""
    terms = [f"secret=<{name}>" for name in rule.detectors]
    names = [name if _BARE_NAME.fullmatch(name) else _quoted(name) for name in rule.fields]
    terms += [f"secret_field=<{name}>" for name in names]
    terms += [f"{REGEX_KEYWORD}=<{_quoted(expression)}>" for expression in rule.regexes]
    return " OR ".join(terms)


def _quoted(text: str) -> str:
    """Quote a text for the parser, which leaves the backslashes of an expression to RE2."""
    escaped = _ESCAPE_OR_QUOTE.sub(lambda found: found[0].rjust(2, "\\"), text)
    return f'"{escaped}"'
