"""A search returns the same results before and after its records are sealed or archived."""

import json
from itertools import count
from pathlib import Path
from random import Random

import pytest

from millstream.record import CODEC_NUMBERS, build_batch, parse_header
from millstream.record.batch import ATTRIBUTE_TRANSACTIONAL
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.formats.table import FORMATS
from millstream_server.sealing.parquet import derived
from millstream_server.search.language.parser import parse_query
from millstream_server.search.scan import first_hits, literal_rows, row_counts, scan, selected_rows
from millstream_server.search.scan.prefilter import literals
from millstream_server.search.scan.sealed import segment, source, summary_counts
from millstream_server.search.scan.source import UnreadableError
from millstream_server.storage.batches import compacted_batches
from millstream_server.storage.batches.timestamp_types import RETYPED
from millstream_server.storage.model.aborted import AbortedTransaction
from millstream_server.storage.model.markers import Marker, marker_batch
from tests.fakes.escaped_lines import MUTATIONS, queries_about
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.sealed_search import ArchivedLog, SealedLog, UnsealedLog
from tests.fakes.search_reference import random_query, random_records
from tests.fakes.stored_batches import placed, records_in, stored_batch, stored_kafka_batch
from tests.log_formats import WRAPPERS
from tests.suites import cases

pytestmark = pytest.mark.slow

STEP_MS = 2000
FIELDS = ("level", "level", "service", "service", "status", "ms", "message", "key", "topic", "none")
QUERIES = ("", "", "level>=warning", "service=shop", "status>=500", "NOT status=*", "topic=logs")


@pytest.fixture(autouse=True)
def _small_steps(monkeypatch):
    """The short logs of these tests must take several steps of each kind."""
    monkeypatch.setattr(literals, "_DENSE_BYTES", 10)
    monkeypatch.setattr(scan, "_LARGE_BLOCK_BYTES", 3000)
    monkeypatch.setattr(selected_rows, "HANDFUL", 12)
    monkeypatch.setattr(literal_rows, "_SLICE_BYTES", 2000)
    monkeypatch.setattr(first_hits, "_VERIFIED_ROWS_MAX", 4)
    monkeypatch.setattr(source, "_GROUPS_PER_READ", 3)
    monkeypatch.setattr(summary_counts, "_LABELS_MAX", 30)
    monkeypatch.setattr(row_counts, "_LABELS_MAX", 30)


def random_record(random, offset, odd_share):
    """Most records suit columns. The others have any format, escape, key and headers."""
    time_ms = NOW_MS + offset // 3 * 3 * STEP_MS
    if random.random() < odd_share:
        _, _, key, value, headers = random_records(random, [offset])[0]
        if random.random() < 0.5:
            text = random.choice(random.choice(FORMATS).samples).text
            text = random.choice(list(MUTATIONS.values()))(random, text)
            value = random.choice((str, *WRAPPERS.values()))(text).encode()
        return offset, time_ms + random.randint(-99, 99) * STEP_MS, key, value, headers
    line = {
        "time": time_ms * 10**6 + random.randrange(3),
        "level": random.choice(("info",) * 20 + ("WARN", "error")),
        "service": random.choice(("shop", "Shop", "auth")),
        "message": f"request {random.getrandbits(40):x}",
        random.choice(("status", "ms")): random.choice((200, 200, 500, 503)),
    }
    return offset, time_ms, None, json.dumps(line).encode(), []


def random_batch(random, offsets, odd_share):
    kind, codec = random.randrange(3), random.choice(list(CODEC_NUMBERS.values()))
    kept = sorted(random.sample(offsets, (len(offsets) + 1) // 2)) if kind == 0 else offsets
    records = [random_record(random, offset, odd_share) for offset in kept]
    if random.random() < odd_share / 3:
        time_ms = random.choice((0, 1 << (42 if kind == 1 else 61)))
        records = [(offset, time_ms, *content) for offset, _, *content in records]
    epoch = 1 + offsets.start // 50
    if kind == 1:
        return stored_kafka_batch(records, codec=codec, epoch=epoch)
    return stored_batch(records, span=offsets if kind == 0 else None, codec=codec, epoch=epoch)


def random_log(random):
    """Return batches with all kinds of timestamps and transactions, and the aborted ones."""
    batches, aborted, end, odd_share = [], [], 0, random.choice((0, 0.03, 0.3, 1))
    while end < 300:
        batch = random_batch(random, range(end, end + random.choice((1, 2, 5, 30))), odd_share)
        header = parse_header(batch)._replace(append_timestamp_ms=NOW_MS + end * STEP_MS)
        kind, end, markers = random.randrange(10), header.next_offset, []
        if kind == 0:
            header = header._replace(max_timestamp_ms=header.base_timestamp_ms)
        elif kind == 1:
            header = header._replace(base_sequence=RETYPED)
        elif kind < 4:
            attributes = header.attributes | ATTRIBUTE_TRANSACTIONAL
            header = header._replace(attributes=attributes, producer_id=end)
            markers = [placed(marker_batch(Marker(end, 0, 0, kind == 2)), end, header.leader_epoch)]
            if kind == 3:
                aborted.append(AbortedTransaction(end, header.base_offset, end))
            end += 1
        batches += [compacted_batches.stored_batch(batch[header.payload_start :], header), *markers]
    return batches, aborted


def random_request(random, records):
    def term():
        about = queries_about(random, ParsedLine("logs", *random.choice(records)[2:])) or ["x"]
        return random.choice(
            random.choice((about, about, QUERIES[2:], [random_query(random).text]))
        )

    combined = f"({term()}) {random.choice(('AND', 'OR', 'AND NOT'))} ({term()})"
    request = {"query": random.choice((random.choice(QUERIES), term(), combined))}
    request["newest_first"] = random.random() < 0.5
    for name, step in zip(("since", "until"), sorted(random.sample(range(300), 2)), strict=True):
        if random.random() < 0.3:
            request[name] = str(NOW_MS + step * STEP_MS)
    if random.random() < 0.2:
        start, end = sorted(random.sample(range(300), 2))
        request["offsets"] = {"start_offset": start, "end_offset": end}
    if random.random() < 0.5:
        request["count"] = {
            "fields": random.sample(FIELDS, random.randrange(3)),
            "interval_ms": random.choice((0, 0, 7000, 60_000, 120_000)),
            "origin_ms": random.choice((0, 0, 12_345)),
        }
    else:
        request |= {"limit": random.choice((None, 1, 20)), "interpret": random.random() < 0.2}
    return request


def results_of(response):
    return list(response.hits), list(response.counts), list(response.progress.failures)


async def compare(random, sealed, searches):
    """Compare random searches, and their next pages. The sealed scans stop at random places."""
    unsealed, records = UnsealedLog(sealed.batches, sealed.aborted), records_in(*sealed.batches)
    for _ in range(searches):
        request, lateness = random_request(random, records), random.choice((0, 0, 0.1))
        sealed.is_late = lambda lateness=lateness: random.random() < lateness
        sealed.memory_bytes = 1 << (24 if "count" in request else random.choice((13, 24)))
        expected, found = await unsealed.search(**request), await sealed.search(**request)
        assert results_of(found) == results_of(expected), request
        if request.get("limit"):
            page = await sealed.search(**request, cursor=expected.cursor)
            assert page.hits == (await unsealed.search(**request, cursor=found.cursor)).hits


@pytest.mark.parametrize("seed", range(10))
async def test_sealed_records_give_the_same_hits_and_counts(seed, tmp_path):
    random = Random(seed)
    sealed = SealedLog(tmp_path, *random_log(random), files=random.choice((1, 3)))
    await compare(random, sealed, 25)
    assert not sealed.needs_refresh


@pytest.mark.parametrize("seed", range(4))
async def test_archived_records_give_the_same_hits_and_counts(seed, tmp_path):
    random = Random(f"archive {seed}")
    archived = ArchivedLog(tmp_path, *random_log(random), files=1 + seed % 2, group_bytes=1500)
    await compare(random, archived, 15)


@pytest.mark.parametrize("stored", [SealedLog, ArchivedLog])
async def test_text_that_is_only_in_a_key_or_a_header_is_found(stored, tmp_path):
    contents = [
        (b"customer-zebrafish", b"a", []),
        (None, b"b", [("token", b"Bearer hippopotamus")]),
        (None, b"c", [("woodpecker", b"1")]),
        (None, b"d", [("host", b"chimpanzee")]),
    ]
    batches = [stored_batch([(offset, NOW_MS, *each)]) for offset, each in enumerate(contents)]
    sealed = stored(tmp_path, batches, group_bytes=1)
    for offset, query in enumerate(
        ("key=*zebrafish", "hippopotamus", "woodpecker=*", "chimpanzee")
    ):
        expected = await UnsealedLog(batches).search(query)
        assert [hit.record.offset for hit in expected.hits] == [offset]
        assert results_of(await sealed.search(query)) == results_of(expected), query


@pytest.mark.parametrize(
    "damage", cases(["missing", "truncated", "zeroed", "foreign"], default=["zeroed"])
)
async def test_an_unusable_index_hides_nothing_and_is_reported(damage, tmp_path):
    random = Random(damage)
    sealed = SealedLog(tmp_path, *random_log(random), files=2)
    index, other = (Path(paths.index) for paths in sealed.segments.values())
    data = index.read_bytes()
    start = data[: len(data) // 4]
    index.unlink()
    contents = {"truncated": start, "zeroed": start.ljust(len(data), b"\0")}
    if damage != "missing":
        index.write_bytes(contents.get(damage) or other.read_bytes())
    await compare(random, sealed, 15)
    assert sealed.needs_refresh


async def test_the_columns_of_another_parser_version_are_not_read(tmp_path, monkeypatch):
    random = Random(1)
    sealed = SealedLog(tmp_path, *random_log(random))
    monkeypatch.setattr(derived, "PARSER_VERSION", derived.PARSER_VERSION + 1)
    monkeypatch.delattr(segment, "from_arrow")
    monkeypatch.delattr(segment, "read_summaries")
    await compare(random, sealed, 15)
    assert sealed.needs_refresh


async def test_a_corrupt_parquet_file_never_changes_a_result(tmp_path):
    random, failures = Random(2), 0
    sealed = SealedLog(tmp_path, *random_log(random), group_bytes=20_000)
    expected = results_of(await sealed.search("NOT level=error"))
    [file] = [Path(paths.parquet) for paths in sealed.segments.values()]
    data = file.read_bytes()
    for at in range(0, len(data), len(data) // 40):
        file.write_bytes(data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :])
        sealed.restart_worker()
        try:
            assert results_of(await sealed.search("NOT level=error")) == expected
        except UnreadableError:
            failures += 1
    assert failures > 10


@pytest.mark.parametrize("mutation", MUTATIONS)
async def test_an_escaped_line_is_found_in_a_row_group_of_its_own(mutation, tmp_path):
    random = Random(mutation)
    texts = [wrap(random.choice(random.choice(FORMATS).samples).text) for wrap in WRAPPERS.values()]
    values = [MUTATIONS[mutation](random, text).encode() for text in texts]
    sealed = SealedLog(tmp_path, batches_of(*values), group_bytes=32)
    for offset, value in enumerate(values):
        line, offsets = (
            ParsedLine("logs", None, value, ()),
            {"start_offset": offset, "end_offset": offset + 1},
        )
        for query in random.choices(queries_about(random, line), k=3):
            hits = (await sealed.search(query, offsets=offsets)).hits
            assert len(hits) == parse_query(query).matches(line), (query, value)


def batches_of(*values):
    """Return a batch for each value. None stands for a batch that cannot be decoded."""
    times = {"base_timestamp_ms": NOW_MS, "max_timestamp_ms": NOW_MS}
    junk = build_batch(b"junk", record_count=1, attributes=4, **times)
    return [
        stored_batch([(offset, NOW_MS, None, value, [])]) if value else placed(junk, offset, 1)
        for offset, value in zip(count(), values)
    ]


ERROR = b'{"level":"error","service":"shop"}'
DEEP = b'{"x":%b1%b,"level":"error"}' % (b"[" * 200_000, b"]" * 200_000)


@pytest.mark.parametrize("counted", [None, {"fields": ["service"]}], ids=["hits", "counts"])
@pytest.mark.parametrize(
    "values",
    [(ERROR, None, ERROR), (None,), pytest.param((ERROR, DEEP, ERROR), marks=pytest.mark.full)],
    ids=["undecodable", "only undecodable", "too deep"],
)
async def test_records_that_cannot_be_searched_are_still_reported(values, counted, tmp_path):
    sealed = SealedLog(tmp_path, batches_of(*values))
    expected = await UnsealedLog(sealed.batches).search("level=error", count=counted)
    assert results_of(await sealed.search("level=error", count=counted)) == results_of(expected)
    assert expected.progress.failures
    assert not (await sealed.search(since=str(NOW_MS + 1))).progress.failures


@pytest.mark.parametrize("counted", [None, {"fields": ["status"]}, {"fields": ["stauts"]}])
async def test_warnings_and_hints_are_the_same(counted, tmp_path):
    values = [ERROR, b'{"service":"cron"}'] * 150 + [b'{"status":500,"rare":1}']
    sealed = SealedLog(tmp_path, batches_of(*values))
    for query in ("servce=shop", "service=shpo", "service>5", "level=error service=cron", "rare=2"):
        expected = (await UnsealedLog(sealed.batches).search(query, count=counted)).progress
        assert (await sealed.search(query, count=counted)).progress.hints == expected.hints, query
        assert expected.hints or query == "rare=2"
