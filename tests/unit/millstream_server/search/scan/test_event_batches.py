"""Scans of unsealed batches that have records with schemas."""

from random import Random

import pytest

from millstream.record.schema_ids import KEY_SCHEMA_HEADER, VALUE_SCHEMA_HEADER, prefix
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.schemas.decoding.registry import KnownSchemas
from millstream_server.search import tasks
from millstream_server.search.results.unreadable import UnreadableTally
from millstream_server.search.scan.batches import source as batch_source
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.block_cache import BlockCache
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.search.scan.scan import scan
from millstream_server.search.scan.source import Selection
from tests.fakes.events import Events, order, text_of
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.stored_batches import FORMATS, framed, stored_batch
from tests.unit.millstream_server.search.standing.test_bundles import counts, task_of

GZIP = 1
LINE = b"level=info served a request"


def numbered(contents, start=0):
    return [(offset, NOW_MS, *content) for offset, content in enumerate(contents, start)]


def values(*items):
    return [(None, item, []) for item in items]


def hits_in(source, end, query):
    request = pb.SearchSpanRequest(end_offset=end, query=query, hits_max=1000, bytes_max=1 << 20)
    return scan(source, request, bool).hits


@pytest.mark.parametrize("codec", [0, GZIP])
@pytest.mark.parametrize("build", FORMATS)
@pytest.mark.parametrize("schema_id", [1, 100_001, 0x7F6F6F6F])
def test_the_prefilter_hides_no_record_with_a_schema_among_log_lines(build, codec, schema_id):
    events = Events()
    events.orders("JSON", 2)
    write = events.orders("AVRO", schema_id)
    bare, guid = write.with_guid(order(7))
    for query, content in [
        ("status=PAID", (None, write(order(7)), [])),
        ("status=PAID", (b"key", write(order(7)), [("host", b"web")])),
        ("status=PAID", (None, bare, [(VALUE_SCHEMA_HEADER, guid)])),
        ("key~PAID", (write(order(7)), LINE, [])),
        ("key~PAID", (bare, LINE, [(KEY_SCHEMA_HEADER, guid)])),
    ]:
        for count, place in (3, 1), (120, 0), (120, 77), (120, 119):
            contents = values(*[LINE] * count)
            contents[place] = content
            records = numbered(contents)
            batches = [build(records[at : at + 50], codec=codec) for at in range(0, count, 50)]
            source = BatchSource(framed(*batches), schemas=events.schemas())
            [hit] = hits_in(source, count, query)
            assert (hit.record.offset, hit.record.value) == (place, content[1])
            assert text_of(order(7)).decode() in (hit.decoded_key.text, hit.decoded_value.text)
            assert hit.is_event == (content[1] != LINE)


@pytest.mark.parametrize("codec", [0, GZIP])
@pytest.mark.parametrize("build", FORMATS)
@pytest.mark.parametrize("seed", range(3))
def test_log_lines_without_a_literal_are_not_decoded(build, codec, seed):
    random = Random(seed)
    records = [
        (
            offset,
            NOW_MS + offset // 3 * random.choice((0, 1, 500)),
            random.choice((None, b"key")),
            LINE * random.choice((1, 4, 400)),
            random.choice(([], [("host", b"web")])),
        )
        for offset in range(120)
    ]
    data = framed(*(build(records[at : at + 40], codec=codec) for at in range(0, 120, 40)))
    selection = Selection(range(120), range(2 * NOW_MS), ScanFilter("timeout"), backwards=False)
    assert {step.block for step in BatchSource(data).steps(selection)} == {None}


@pytest.mark.parametrize("codec", [0, GZIP])
@pytest.mark.parametrize("build", FORMATS)
def test_binary_keys_keep_the_prefilter_until_their_id_is_registered(build, codec, monkeypatch):
    events, blocks = Events(), BlockCache()
    before = events.schemas()
    key = events.add("AVRO", "long")(471_100)
    contents = [((NOW_MS * (at % 2) + at).to_bytes(8), LINE, [("id", b"\0")]) for at in range(120)]
    contents[77] = key, LINE, []
    records = numbered(contents)
    data = framed(*(build(records[at : at + 40], codec=codec) for at in range(0, 120, 40)))
    selection = Selection(range(120), range(2 * NOW_MS), ScanFilter("timeout"), backwards=False)
    for _ in range(2):
        before.met_unknown = False
        source = BatchSource(data, blocks=blocks, schemas=before)
        assert {step.block for step in source.steps(selection)} == {None}
        assert before.met_unknown
        # The second search finds the marks in the cache.
        monkeypatch.setattr(batch_source, "marks_in_batches", None)
        monkeypatch.setattr(batch_source, "marks_in_payloads", None)
    [hit] = hits_in(BatchSource(data, blocks=blocks, schemas=events.schemas()), 120, "key=471100")
    assert hit.record.offset == 77


@pytest.mark.parametrize("codec", [0, GZIP])
@pytest.mark.parametrize("build", FORMATS)
def test_the_prefilter_skips_a_batch_exactly_if_no_record_names_a_schema(build, codec):
    random, blocks = Random(1), BlockCache()
    plain = None, b"", b"\0", b"\0\1\1\1", bytes(9), b"a\0\0\0\0\1", LINE, LINE * 3
    selection = Selection(range(120), range(2 * NOW_MS), ScanFilter("timeout"), backwards=False)
    for _ in range(60):
        keys, lines = random.sample(plain, 2), random.sample(plain, 2)
        headers = random.sample([[], [], [("a", b"\xff")], [("a", None)], [("a", prefix(9))]], 2)
        records = [
            [at, NOW_MS + at // 9 * 5000, *map(random.choice, (keys, lines, headers))]
            for at in range(120)
        ]
        random.choice(records)[3] = LINE * random.choice((1, 400))
        if has_schema := random.random() < 0.6:
            named = prefix(random.choice((1, 256, 0x01010101))) + random.choice((b"", b"\0", b"\2"))
            random.choice(records)[random.choice((2, 3))] = named
        data = framed(build(records[:55], codec=codec), build(records[55:], codec=codec))
        steps = BatchSource(data, blocks=blocks, segment_id=data).steps(selection)
        assert any(step.block is not None for step in steps) == has_schema


@pytest.mark.parametrize("build", FORMATS)
@pytest.mark.parametrize(
    "wanted",
    [{"query": "absent", "hits_max": 1}, {"erasure": {"query": "absent"}, "erasure_matches": {}}],
)
def test_an_unknown_schema_among_log_lines_is_reported_and_awaited(build, wanted):
    data = framed(build(numbered(values(*[LINE] * 99, prefix(99) + b"\x01"))))
    request = pb.SearchSpanRequest(topic="logs", end_offset=100, **wanted)
    task = pb.ScanTask(request=request, segment={"frames": data})
    result = tasks.with_schemas(task, KnownSchemas(), tasks._result_of)
    assert result.response.unreadable.bitmaps
    assert result.met_unknown_schema


def test_a_cached_block_is_decoded_again_after_an_import():
    events = Events()
    before = events.schemas()
    write = events.orders()
    data = framed(stored_batch(numbered(values(*map(write, map(order, range(60)))))))
    blocks = BlockCache()
    assert not hits_in(BatchSource(data, blocks=blocks, schemas=before), 60, "status=PAID")
    before.met_unknown = False
    assert not hits_in(BatchSource(data, blocks=blocks, schemas=before), 60, "status=PAID")
    assert before.met_unknown
    source = BatchSource(data, blocks=blocks, schemas=events.schemas())
    assert len(hits_in(source, 60, "status=PAID")) == 30


def test_a_cached_block_keeps_the_stored_bytes_when_it_grows():
    events = Events()
    write = events.orders()
    items = [LINE] * 60 + [write(order(1)), prefix(9) + b"\x01"] + [LINE] * 2
    records = numbered(values(*items))
    blocks = BlockCache()
    batches = []
    for start, end in (0, 60), (60, 62), (62, 64):
        batches.append(stored_batch(records[start:end]))
        hits = hits_in(
            BatchSource(framed(*batches), blocks=blocks, schemas=events.schemas()), end, ""
        )
        assert [hit.record.value for hit in hits] == items[:end]
    assert hits[61].decoded_value.problem == "the schema 9 is not registered"
    source = BatchSource(framed(*batches), blocks=blocks, schemas=events.schemas())
    assert [hit.record.offset for hit in hits_in(source, 64, "status=PAID")] == [60]


@pytest.mark.parametrize("broken", [0, 1])
def test_a_bundle_of_alerts_counts_decoded_records_and_reports_the_others(broken, monkeypatch):
    monkeypatch.setattr(tasks, "_KNOWN_SCHEMAS", KnownSchemas())
    monkeypatch.setattr(tasks, "_BUNDLE_S", 1e9)
    events = Events()
    write = events.orders()
    rules = [{"query": "status=PAID"}, {"query": "id>=4"}]
    bundle = pb.ScanTask(schema_revision=events.registry.revision)
    for extra in [], [write(order(1))[:-9]] * broken:
        items = [*map(write, map(order, range(6))), *extra]
        bundle.bundled.append(task_of("orders", [stored_batch(numbered(values(*items)))], rules))
    assert tasks.run_task(bundle) == pb.ScanResult(needs_registry=True)
    bundle.schema_registry = events.registry.encoded
    results = tasks.run_task(bundle).bundled
    assert list(map(counts, results)) == [[3, 2], [3, 2]]
    for result, expected in zip(results, (0, broken), strict=True):
        for own in result.response.standing.results:
            assert sum(bucket.count for bucket in own.unreadable) == expected


def test_a_bundle_of_alerts_reports_short_keys_only_for_a_rule_on_their_fields():
    batch = stored_batch(numbered([(prefix(9) + b"\x04ab", LINE, [])]))
    rules = [{"query": "served"}, {"query": "@key.name=ab"}]
    bundle = pb.ScanTask(bundled=[task_of("orders", [batch], rules) for _ in range(2)])
    for result in tasks.with_schemas(bundle, KnownSchemas(), tasks._result_of).bundled:
        assert [len(own.unreadable) for own in result.response.standing.results] == [0, 1]


def test_overlapping_scans_count_an_unreadable_record_once():
    items = [prefix(9) + b"\x01" if offset % 1000 == 500 else LINE for offset in range(9000)]
    data = framed(stored_batch(numbered(values(*items))))
    tally = UnreadableTally()
    for start, end in (4000, 9000), (1000, 6000), (1000, 2000):
        request = pb.SearchSpanRequest(start_offset=start, end_offset=end, query="absent")
        tally.add("orders", 2, scan(BatchSource(data), request, bool).unreadable)
    assert tally.warnings() == [
        "8 records could not be decoded, and were read as bytes. The first is `orders:2@1500`: the "
        "schema 9 is not registered."
    ]
