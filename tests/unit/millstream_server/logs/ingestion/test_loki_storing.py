"""Pushes are stored in bulk, with the same result as if each line were stored separately."""

from collections import defaultdict
from random import Random
from types import SimpleNamespace
from zlib import crc32

import pytest

from millstream.record import decode_records, parse_header
from millstream.v1.line_service_pb2 import PushStreamsRequest
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.produce.batch_building import batches_of_lines
from millstream_server.broker.produce.limits import ByteBudget
from millstream_server.broker.produce.validation import check_headers, check_payloads, parse_batches
from millstream_server.logs.fields.loki.streams import PushedStream
from millstream_server.logs.ingestion import json_cursor, writer
from millstream_server.logs.ingestion.encoded_headers import EncodedHeaders
from millstream_server.logs.ingestion.loki import pieces, protobuf_push, storing
from millstream_server.logs.ingestion.loki.push import PushEntry
from millstream_server.logs.ingestion.retries import RetryFilter
from millstream_server.logs.ingestion.writer import LineSource, LineStore
from millstream_server.runtime.rpc.callers import Caller
from tests.cluster.loki_pushes import as_json, as_protobuf

NOW_MS = 1_767_323_045_123
DAY_MS = 86_400_000
PARTITIONS = 3
SPLIT_ID = "0123456789abcdef"
RECORD_BYTES_MAX = 1_024
CONFIGS = {
    "max.message.bytes": str(RECORD_BYTES_MAX),
    "message.timestamp.before.max.ms": str(100 * DAY_MS),
}
# The leader rejects every portion that has this line.
POISON = "poison"
NAMES = ["app", "service", "level", "pod", "trace_id", "__stream__"]
VALUES = ["shop", "error", "", "100%d %", "café"]
# The last line contains the bytes with which an entry begins in Protobuf.
LINES = ["", "paid", 'ERROR "€"\n\\', "a, " * 60, "\x12\x20\x0a\x06\x08" * 9]


class Broker:
    """A ``LinePublisher`` that keeps the records of its batches, and a decoder without threads."""

    def __init__(self):
        self.records = defaultdict(list)
        clock = SimpleNamespace(wall_ms=lambda: NOW_MS, monotonic_ms=lambda: 0)
        policies = SimpleNamespace(topic_ids=())
        budget = ByteBudget(10**9, "test")
        self.store = LineStore(self, budget, clock, {}, 10**6, 0, None, None, policies, None)

    async def request(self, convert, data, slow):
        return convert(data)

    async def writable_topic(self, name, caller):
        return SimpleNamespace(topic_id=b"id", configs=CONFIGS)

    def partition_for(self, topic, key):
        return crc32(key) % PARTITIONS

    async def publish_lines(self, name, partition, lines, caller):
        if POISON.encode() in lines.values:
            raise ServiceError(Reason.INVALID_REQUEST, POISON)
        for batch in batches_of_lines(lines, lines.timestamps_ms):
            # The broker does not validate the batches that it has built.
            parsed = parse_batches([batch])
            check_headers(parsed, control_allowed=False, acks_all=True)
            check_payloads(parsed, RECORD_BYTES_MAX)
            header = parse_header(batch)
            count = header.record_count
            columns = decode_records(batch[header.payload_start :], count)
            deltas = columns.timestamp_deltas_ms or [0] * count
            times = [header.base_timestamp_ms + delta for delta in deltas]
            assert header.max_timestamp_ms == max(times)
            keys = columns.keys or [None] * count
            headers = columns.headers or [()] * count
            self.records[partition] += zip(keys, columns.values, times, headers, strict=True)
        return 0


def random_stream(chance):
    oddness = chance.choice([0, 0, 0.03, 0.3])

    def pick(usual, odd):
        return chance.choice(odd if chance.random() < oddness else usual)

    def pairs(count_max):
        return {
            pick(NAMES, ["detected_level"]): pick(VALUES, ["v" * 600, "w" * 1_100])
            for _ in range(chance.randint(0, count_max))
        }

    def entry():
        time_ms = NOW_MS - pick([0, 1, 999, 30 * DAY_MS], [200 * DAY_MS, NOW_MS - 7])
        time_ns = time_ms * 10**6 + chance.randrange(10 ** chance.randint(0, 6))
        line = pick(LINES, [POISON, "WARN tea, " * 300, "x" * chance.randint(950, 1_024)])
        return time_ns, line, pairs(pairs_max) | pick([{}], [{}, {"": "unnamed"}])

    pairs_max = chance.choice([0, 3])
    return pairs(4), [entry() for _ in range(chance.choice([0, 1, 5, 40]))]


def stored_line_by_line(streams):
    """Return the records of each partition, and the number of rejected lines."""
    records = defaultdict(list)
    rejected = 0
    for labels, entries in streams:
        partition = crc32(repr(sorted(labels.items())).encode()) % PARTITIONS
        for time_ns, text, metadata in entries:
            time_ms = time_ns // 10**6
            if time_ns < 10**16:
                rejected += 1
                continue
            for headers, line in records_of_line(labels, time_ns, text.encode(), metadata):
                is_too_old = NOW_MS - time_ms > 100 * DAY_MS
                if (
                    is_too_old
                    or size_of(headers, line) > RECORD_BYTES_MAX
                    or line == POISON.encode()
                ):
                    rejected += 1
                else:
                    records[partition].append((None, line, time_ms, tuple(headers)))
    return records, rejected


def records_of_line(labels, time_ns, line, metadata):
    stream = PushedStream(labels)
    pairs = tuple((name or "_", value) for name, value in metadata.items())
    headers = stream.headers(time_ns % 10**6, pairs)
    if size_of(headers, line) <= RECORD_BYTES_MAX:
        return [(headers, line)]
    entry = PushEntry(time_ns, line, pairs)
    split = pieces.pieces_of_entry(entry, stream, "logs", RECORD_BYTES_MAX, SPLIT_ID)
    return [(encoded.decoded(), piece) for encoded, piece in split]


def size_of(headers, line):
    return len(line) + sum(len(name.encode()) + len(value) for name, value in headers)


@pytest.mark.parametrize("encode", [as_json, as_protobuf])
@pytest.mark.parametrize("has_small_limits", [False, True])
async def test_a_push_stores_the_records_of_its_single_lines(encode, has_small_limits, monkeypatch):
    monkeypatch.setattr(storing, "new_split_id", lambda: SPLIT_ID)
    if has_small_limits:
        monkeypatch.setattr(protobuf_push, "_SLICE_BYTES", 200)
        monkeypatch.setattr(protobuf_push, "_SLICE_BYTES_MAX", 500)
        monkeypatch.setattr(json_cursor, "RUN_BYTES_MAX", 500)
        monkeypatch.setattr(storing, "_STEP_PARTS", 8)
        monkeypatch.setattr(writer, "_PORTION_RECORDS", 13)
    for seed in range(25):
        chance = Random(f"{seed} {encode.__name__} {has_small_limits}")
        streams = [random_stream(chance) for _ in range(chance.randint(1, 5))]
        broker = Broker()
        request = PushStreamsRequest(body=encode(*streams), is_json=encode is as_json)
        retries = RetryFilter(broker.store, pytest.fail)
        response = await storing.store_push(request, "logs", Caller("", ""), retries, broker)
        records, rejected = stored_line_by_line(streams)
        assert broker.records == records, seed
        assert (response.stored, response.rejected) == (sum(map(len, records.values())), rejected)
        assert bool(response.first_error) == bool(rejected)


async def test_sources_in_one_batch_keep_their_keys_and_their_empty_and_null_headers():
    broker = Broker()
    expected = []
    with broker.store.writer(Caller("", ""), 0) as lines:
        for headers in ({"a": b"1", "é": None}, {}, {"": b"", "b": None}):
            target = await lines.target(LineSource.of("logs", b"key", headers))
            await lines.add_all(target, [b"x", b""], [NOW_MS, NOW_MS])
            pairs = tuple(headers.items())
            expected += [(b"key", value, NOW_MS, pairs) for value in (b"x", b"")]
            assert tuple(EncodedHeaders.of(pairs).decoded()) == pairs
        await lines.finish()
    assert list(broker.records.values()) == [expected]
