"""Record batches and the hashes of keys, for the tests of every SDK.

``client_sdk/vectors.json`` has them, with bytes in Base64. Run this module to write the file again.

In ``batches``, ``payload`` is what the records encode to; ``batches`` has the whole batch by codec,
as a producer sends it. Compressors may differ in what they write, so a compressed batch is for
decoding only.

In ``keys``, ``murmur2`` and ``crc32`` are unsigned, and each has the key's partition in a topic of
``partitions`` partitions. It is null where any partition will do. They come from kafka-python and
zlib.
"""

import json
import zlib

from kafka.partitioner.default import murmur2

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
# Every length of the tail, with and without whole words before it, in low and in high bytes.
_KEYS = [
    *(b"abcdefghi"[:length] for length in range(10)),
    *(b"\xff\x80\xfe\x81\xfd\x82\xfc\x83\xfb"[:length] for length in range(1, 10)),
    b"\0",
    b"kafka",
    b"123456789",
    "größe-日本".encode(),
    b"3f2b8c1e-7d54-4a09-9b6e-0c5a1d2e8f47",
    bytes(range(256)),
]
# Not a power of two, so that a wrong treatment of the sign bit changes the result.
_PARTITIONS = 7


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


def _key_vector(key):
    return {
        "key": encoded(key),
        "partitions": _PARTITIONS,
        "murmur2": murmur2(key),
        "murmur2_partition": (murmur2(key) & 0x7FFFFFFF) % _PARTITIONS,
        "crc32": zlib.crc32(key),
        "crc32_partition": zlib.crc32(key) % _PARTITIONS if key else None,
    }


def made():
    """The batches as the Python SDK encodes them today."""
    return [_vector(name, records) for name, records in _CASES.items()]


def stored():
    """The batches in the file."""
    return json.loads(PATH.read_text())["batches"]


def stored_keys():
    """The keys in the file."""
    return json.loads(PATH.read_text())["keys"]


if __name__ == "__main__":
    keys = [_key_vector(key) for key in _KEYS]
    PATH.write_text(json.dumps({"batches": made(), "keys": keys}, indent=1) + "\n")
