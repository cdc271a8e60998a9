"""Record batches with the records that they hold, for the tests of every SDK.

``client_sdk/vectors.json`` has them, with bytes in Base64. ``payload`` is what the records encode
to; ``batches`` has the whole batch by codec, as a producer sends it. Compressors may differ in what
they write, so a compressed batch is for decoding only. Run this module to write the file again.
"""

import json

from millstream.record import CODEC_NUMBERS, build_batch, compress, encode_records
from tests.repository import ROOT
from tests.sdks.driver import encoded

PATH = ROOT / "client_sdk" / "vectors.json"
_TIME_MS = 1_767_225_600_000
_PRODUCER = {"producer_id": 7, "producer_epoch": 1, "base_sequence": 2**31 - 2}
# Key, value, headers, and milliseconds after the first record.
_CASES = {
    "one value": [(None, b"hello", [], 0)],
    "null and empty keys": [(key, b"v", [], 0) for key in (None, b"", b"k", None)],
    "null and empty values": [(b"k", value, [], 0) for value in (b"", None, b"v", None)],
    "all null": [(None, None, [], 0)] * 2,
    "all empty": [(b"", b"", [], 0)] * 2,
    "repeated headers": [
        (None, b"1", [("a", b"1"), ("größe", b""), ("a", None), ("a", b"2")], 0),
        (None, b"2", [], 0),
        (None, b"3", [("b", b"\x00\xff")], 0),
    ],
    "times that go back": [(None, b"v", [], delta_ms) for delta_ms in (0, 5_000, -7, 1)],
    "every byte": [(b"\xff\xfe", bytes(range(256)) * 2, [], 0)],
}


def _vector(name, records):
    keys, values, headers, deltas = zip(*records, strict=True)
    payload = encode_records(
        values, keys, deltas if any(deltas) else None, headers if any(headers) else None
    )
    batches = {
        codec: build_batch(
            compress(number, payload),
            record_count=len(records),
            base_timestamp_ms=_TIME_MS,
            max_timestamp_ms=_TIME_MS + max(deltas),
            attributes=number,
            **_PRODUCER,
        )
        for codec, number in CODEC_NUMBERS.items()
    }
    return {
        "name": name,
        **_PRODUCER,
        "records": [
            {
                "key": encoded(key),
                "value": encoded(value),
                "headers": [[header, encoded(data)] for header, data in its_headers],
                "timestamp_ms": _TIME_MS + delta_ms,
            }
            for key, value, its_headers, delta_ms in records
        ],
        "payload": encoded(payload),
        "batches": {codec: encoded(batch) for codec, batch in batches.items()},
    }


def made():
    """The vectors as the Python SDK encodes them today."""
    return [_vector(name, records) for name, records in _CASES.items()]


def stored():
    return json.loads(PATH.read_text())


if __name__ == "__main__":
    PATH.write_text(json.dumps(made(), indent=1) + "\n")
