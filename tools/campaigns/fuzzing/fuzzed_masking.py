"""Checks of the engine that masks secrets."""

import json
from random import Random

from millstream_server.logs.masking.binary import is_binary
from millstream_server.logs.masking.detectors import DETECTORS
from millstream_server.logs.masking.records import record_mask
from millstream_server.logs.masking.rule import MaskRule
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS
from tests.masked_records import PlainRecord, masked_records
from tests.planted_secrets import SECRETS, WRAPPERS

_RULE = MaskRule("all", tuple(DETECTORS), ("pin", "user.name", "client"), (r"ssn (\S+)",), b"key")
_RANDOM = Random(1)
_TEXTS = [
    '{"user":{"name":"Ann","pin":[1,2]},"card":4111111111111111,"m":"ssn 123"}',
    *(invent(_RANDOM).text() for invent in SECRETS.values()),
]
SEEDS = [wrapper.wrap(text).encode() for text in _TEXTS for wrapper in WRAPPERS.values()]


def _is_json(data: bytes) -> bool:
    try:
        return isinstance(json.loads(data.decode()), dict | list)
    except ValueError, RecursionError:
        return False


def check_masking(data: bytes) -> None:
    """JSON stays valid, a second mask changes nothing, and a query finds the changed records."""
    record = PlainRecord(data)
    [masked] = masked_records(_RULE, [record])
    [short] = masked_records(_RULE, [record], may_grow=False)
    assert masked.value is not None
    assert short.value is not None
    assert len(short.value) <= len(data)
    assert not _is_json(data) or (_is_json(masked.value) and _is_json(short.value))
    assert masked_records(_RULE, [masked]) == [masked]
    is_found = any(record_mask(_RULE, NO_PARSERS).secrets_in(None, data, ()))
    # A query also finds the binary records that a mask would reject.
    assert is_found == (masked != record) or (is_found and is_binary(data, is_log_topic=False))
