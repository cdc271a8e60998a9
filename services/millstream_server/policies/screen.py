"""Recognizes the small appends that no policy can change, so that they need no worker. No I/O.

Most lines have neither a secret nor the literals of a drop, and the round trip to the worker costs
several times as much as finding that out. The *screen* runs on the event loop. It therefore only
searches a few KiB for literals and built-in hints, and neither parses a line nor runs a user's
expression. It reads the outer levels of a binary part only if they may have a card number as an
integer. In case of doubt, the append goes to the worker.
"""

from collections.abc import Callable, Sequence
from functools import lru_cache
from itertools import pairwise

from millstream.record import parse_records
from millstream.record.reserved_headers import SPLIT_HEADER
from millstream.record.schema_ids import PREFIX_BYTES, has_prefix
from millstream_server.logs.ingestion.whole_lines import SCREENED_BYTES_MAX
from millstream_server.logs.masking.binary import KEY_SCHEMA_NAME, VALUE_SCHEMA_NAME, has_binary
from millstream_server.logs.masking.records import RecordMask, record_mask
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.policies.rewriting.messages import TopicRules
from millstream_server.schemas.decoding.records import BINARY_KEY_BYTES
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.storage.model.appends import IncomingBatch

# These bound the time for which screening and compiling occupy the event loop.
_RULES_MAX = 8
_CONDITION_LENGTH_MAX = 256
_NAME_LENGTH_MAX = 128
# All topics share this memory for the header names that senders have chosen.
_CACHED_NAMES_BYTES = 2 * 1024 * 1024

#: True if the node's image has the schema with an id.
IsRegistered = Callable[[int], bool]


class PolicyScreen:
    """The screen for the policies of one topic."""

    def __init__(self, rules: TopicRules, is_registered: IsRegistered = lambda _: True) -> None:
        parsers = ParserSet.decode(rules.parsers)
        self._masks_fields = rules.masks_fields
        self._is_registered = is_registered
        # A mask's condition can only spare lines, so it is ignored.
        self._masks = [record_mask(rule.mask, parsers) for rule in rules.rules if rule.mask]
        self._prefilters = [
            compiled(ScanFilter(rule.where, parsers=parsers, mentions=rule.mentions)).prefilter
            for rule in rules.rules
            if rule.mask is None
        ]

    def passes(self, batches: Sequence[IncomingBatch]) -> bool:
        """True if the policies certainly leave the validated batches of an append as they are."""
        batch = batches[0]
        header = batch.header
        if len(batches) > 1 or header.size > SCREENED_BYTES_MAX or header.codec or header.is_kafka:
            return False
        records = parse_records(batch.data[header.payload_start :], header.record_count)
        headers = records.headers
        keys = _items(records.keys, records.key_ends)
        values = _items(records.values, records.value_ends)
        names = headers.names
        if self._masks and SPLIT_HEADER.encode() in names and len(values) > 1:
            return False  # A hint may be spread over the pieces of a line.
        parts = keys + values + _items(headers.values, headers.value_ends)
        # Without a line feed between them, a hint would see no boundary between two items.
        text = b"\n".join(parts)
        has_schemas = KEY_SCHEMA_NAME in names or VALUE_SCHEMA_NAME in names
        # Neither the name of a field nor the digits of a number need be in such bytes.
        if has_schemas or (b"\0" in text and self._has_schema_id(keys, values)):
            return False
        is_binary = bool(self._masks) and has_binary(parts)
        for mask in self._masks:
            if (records.keys and mask.masks_whole_key) or _may_mask_by_name(
                mask, names, headers.name_ends
            ):
                return False
            if any(hint.search(text) for hint in mask.value_hints):
                return False
            if is_binary and mask.binary.may_find_among(parts, text):
                return False
        text += names
        return all(
            any(literals.positions_in(text, None, 0) == [] for literals in prefilter.sets)
            for prefilter in self._prefilters
        )

    def _has_schema_id(self, keys: list[bytes], values: list[bytes]) -> bool:
        """No schema has the id 0, which a small number of 64 bits would have."""
        for items, ignored_sizes in (keys, BINARY_KEY_BYTES), (values, ()):
            for each in filter(has_prefix, items):
                is_reported = self._masks_fields and len(each) not in ignored_sizes
                schema_id = int.from_bytes(each[:PREFIX_BYTES])
                if schema_id and (is_reported or self._is_registered(schema_id)):
                    return True
        return False


def screen_for(rules: TopicRules, is_registered: IsRegistered) -> PolicyScreen | None:
    """Return None if all appends must go to the worker."""
    if len(rules.rules) > _RULES_MAX or any(
        rule.mask.regexes if rule.mask else len(rule.where) > _CONDITION_LENGTH_MAX
        for rule in rules.rules
    ):
        return None
    try:
        return PolicyScreen(rules, is_registered)
    except KeyError, ValueError:  # The worker reports a policy that this version cannot apply.
        return None


# A sender repeats the names of its headers. Each entry has copies from one screened batch.
@lru_cache(maxsize=_CACHED_NAMES_BYTES // SCREENED_BYTES_MAX)
def _may_mask_by_name(mask: RecordMask, names: bytes, ends: bytes) -> bool:
    return any(
        len(name) > _NAME_LENGTH_MAX or mask.header_name_match(name) or mask.finder.may_find(name)
        for name in set(_items(names, ends))
    )


def _items(data: bytes, ends: bytes) -> list[bytes]:
    return [data[start:end] for start, end in pairwise([0, *memoryview(ends).cast("I")])]
