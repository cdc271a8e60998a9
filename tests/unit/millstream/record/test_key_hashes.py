"""The hashes give the same partitions as those of the Kafka clients."""

import pytest
from hypothesis import given, strategies
from kafka.partitioner.default import murmur2

from millstream.record import key_hashes
from millstream.record.key_hashes import consistent_random, murmur2_random
from tests.sdks import vectors
from tests.sdks.driver import decoded


# From org.apache.kafka.common.utils.UtilsTest.
@pytest.mark.parametrize(
    ("key", "signed_hash"),
    [
        (b"21", -973932308),
        (b"foobar", -790332482),
        (b"a-little-bit-long-string", -985981536),
        (b"a-little-bit-longer-string", -1486304829),
        (b"lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58897971),
        (b"abc", 479470107),
    ],
)
def test_murmur2_is_javas_without_the_sign_bit(key: bytes, signed_hash: int) -> None:
    assert murmur2_random(key, 1 << 32) == signed_hash & 0x7FFFFFFF


@given(strategies.binary(max_size=70), strategies.integers(1, 10_000))
def test_murmur2_agrees_with_kafka_python(key: bytes, count: int) -> None:
    assert murmur2_random(key, count) == (murmur2(key) & 0x7FFFFFFF) % count
    assert key_hashes._portable_murmur2(key, len(key), key_hashes._KAFKA_SEED) == murmur2(key)


def test_the_library_exports_the_compiled_hash() -> None:
    assert key_hashes._murmur2 is not key_hashes._portable_murmur2


def test_crc32_is_the_standard_one() -> None:
    assert consistent_random(b"123456789", 1 << 32) == 0xCBF43926


def test_both_hashes_give_the_partitions_of_the_test_vectors() -> None:
    for one in vectors.stored_keys():
        key, count = decoded(one["key"]), one["partitions"]
        assert murmur2_random(key, count) == one["murmur2_partition"]
        assert consistent_random(key, count) == one["crc32_partition"]
