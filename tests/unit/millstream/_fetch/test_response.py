"""A fetch response is parsed as Protobuf parses it, and large entries are not copied."""

import sys

import pytest
from google.protobuf.message import DecodeError

from millstream._client.offsets import TopicPartition
from millstream._errors.status import from_reason
from millstream._fetch.fetcher import Fetcher
from millstream._fetch.nearest import FetchSource
from millstream._fetch.partition import OffsetAndEpoch
from millstream._fetch.response import parse_response
from millstream._fetch.session import FetchLimits
from millstream.record.wire import RawFetchedPartition, RawFetchResponse
from millstream.shared.varints import encode_varint
from tests.fakes.fetch_broker import stored_batch

LARGE = [b"a" * 100_000, b"b" * 100_000, b""]
# Field 20 with the number 1, which no version knows.
UNKNOWN_FIELD = b"\xa0\x01\x01"


def message_of(*entries: bytes) -> bytes:
    return b"".join(b"\x0a" + encode_varint(len(entry)) + entry for entry in entries)


def entry_of(batches, **fields) -> bytes:
    return RawFetchedPartition(topic_id=b"t" * 16, batches=batches, **fields).SerializeToString()


@pytest.mark.parametrize("batches", [[], [b"one", b"two"], LARGE], ids=["none", "small", "large"])
def test_the_entries_are_those_that_protobuf_finds(batches) -> None:
    # Fields may follow the batches, and a newer broker may add fields at both levels.
    later = UNKNOWN_FIELD + RawFetchedPartition(high_watermark=1 << 40).SerializeToString()
    message = UNKNOWN_FIELD + message_of(entry_of(batches, token=7) + later, entry_of([b"x"]))
    expected = RawFetchResponse.FromString(message).partitions
    for (header, found), entry in zip(parse_response(message), expected, strict=True):
        assert [data[start:end] for data, start, end in found] == entry.batches
        header.ClearField("batches")
        entry.ClearField("batches")
        assert header == entry


def test_only_a_large_entry_keeps_the_message_in_memory() -> None:
    message = message_of(entry_of(LARGE), entry_of([b"small"]))
    (_, large), (_, small) = parse_response(message)
    assert [data is message for data, _, _ in (*large, *small)] == [True, True, True, False]


@pytest.mark.parametrize("batches", [[b"one"], LARGE[:2]], ids=["small", "large"])
def test_a_truncated_response_or_entry_is_an_error(batches) -> None:
    entry = entry_of(batches)
    for message in (message_of(entry)[:-1], message_of(entry[:-1])):
        with pytest.raises(DecodeError):
            parse_response(message)


def test_a_paused_partition_keeps_its_batches_but_not_their_message() -> None:
    fetcher = Fetcher(FetchLimits(), from_reason)
    partition = fetcher.assign(TopicPartition("logs", 0), b"t" * 16)
    fetcher.seek(partition, OffsetAndEpoch(0))
    fetcher.assign_streams(0, lambda *_: FetchSource(1, 1))
    batch = stored_batch([b"v" * 200_000], base_offset=0)
    message = message_of(entry_of([batch], token=partition.token))
    references = sys.getrefcount(message)
    fetcher.received(fetcher.sessions[1], parse_response(message), 0)
    assert sys.getrefcount(message) > references
    fetcher.pause(partition)
    assert sys.getrefcount(message) == references
    fetcher.resume(partition)
    assert [record.value for record in fetcher.next_chunk().records] == [b"v" * 200_000]
