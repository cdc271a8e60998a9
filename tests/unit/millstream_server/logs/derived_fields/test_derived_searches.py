"""Searches with extractions, ``@route`` and groups by ``@pattern``."""

import json

import pytest

from millstream.v1.erasure_service_pb2 import PlanErasureRequest
from millstream_protocol.errors import ServiceError
from millstream_server.erasure.planning.plans import check_request
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.sealing.worker import row_output
from millstream_server.search.language.parser import QueryError, parse_query
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.memory_search import MemoryCluster
from tests.fakes.sealed_search import SealedLog
from tests.fakes.stored_batches import stored_batch

TOOK = 'extract=<"took <millis> ms">'
LINES = [
    "GET /orders/17 took 5 ms",
    {"msg": "GET /Orders/18 took 7 ms", "millis": 99},
    {"msg": "idle", "millis": 99},
    "waiting for stock " * 14,
]


def sealed_log(folder, lines):
    records = [(row, NOW_MS, None, json.dumps(line).encode(), []) for row, line in enumerate(lines)]
    return SealedLog(folder, [stored_batch(records)], files=1, group_bytes=10_000)


async def counts_by(log, query, name):
    response = await log.search(query, count={"fields": [name]})
    assert not response.progress.warnings
    return {count.values[0]: count.count for count in response.counts}


async def test_an_extracted_field_replaces_a_field_of_the_line():
    response = await MemoryCluster(logs=[LINES]).search(TOOK, count={"statistics": ["sum(millis)"]})
    assert (response.counts[0].count, response.counts[0].statistics[0].value) == (4, 12)
    assert not response.progress.warnings


@pytest.mark.parametrize(("name", "groups"), [("millis", 3), ("@route", 2), ("@pattern", 3)])
async def test_the_condition_of_a_group_finds_exactly_its_lines(name, groups):
    cluster = MemoryCluster(logs=[LINES * 30])
    counts = (await cluster.search(TOOK, count={"fields": [name]})).counts
    assert len(counts) == groups
    for count in counts:
        found = await counts_by(cluster, f"({TOOK}) {count.condition}", name)
        assert found == {count.values[0]: count.count}


async def test_a_hit_has_its_extracted_and_named_fields():
    cluster = MemoryCluster(logs=[LINES])
    [hit] = (await cluster.search(f"millis<6 {TOOK}", interpret=True, fields=["*", "@route"])).hits
    assert json.loads(hit.line.other_json) == {"millis": "5"}
    assert hit.fields == {"millis": "5", "message": LINES[0], "@route": "/orders/<*>"}


@pytest.mark.parametrize("count", [None, {"statistics": ["p95(ms)"], "fields": ["ms"]}])
async def test_an_extraction_that_matches_no_line_gets_one_warning(count):
    response = await MemoryCluster(logs=[LINES]).search('extract=<"needed <ms> ms">', count=count)
    [warning] = response.progress.warnings
    assert warning.startswith('No searched line matches `extract=<"needed <ms> ms">`.')


@pytest.mark.parametrize(
    ("query", "problem"),
    [
        (f"NOT {TOOK}", "NOT needs a word"),
        (f"idle OR ({TOOK})", "OR needs a word"),
        ("extract=<took>", "write an extraction as"),
        ('extract=<"took">', "field"),
        ('extract_regex=<"(?P<a>">', "missing"),
        (" ".join(f'extract=<"{n} <a>">' for n in range(5)), "at most 4 extractions"),
    ],
)
def test_an_invalid_extraction_is_rejected(query, problem):
    with pytest.raises(QueryError, match=problem):
        parse_query(query)


def test_an_erasure_rejects_derived_fields():
    with pytest.raises(ServiceError, match="an erasure cannot use"):
        check_request(PlanErasureRequest(query="kim NOT @route=/a"))
    with pytest.raises(ServiceError, match=r"@key\.NAME.* key~REGEX"):
        check_request(PlanErasureRequest(query="@key.id=7"))


async def test_sealed_lines_keep_extractions_of_the_same_name_apart(tmp_path):
    lines = [{"msg": "took 5 ms for 2 rows", "millis": 9, "path": "/a/1"}, {"url": "/b/1"}]
    log = sealed_log(tmp_path, lines * 200)
    assert await counts_by(log, f"{TOOK} millis=5", "millis") == {"5": 200}
    assert await counts_by(log, 'extract=<"for <millis> rows"> millis<9', "millis") == {"2": 200}
    assert await counts_by(log, "", "@route") == {"/a/<*>": 200, "/b/<*>": 200}


async def test_a_parameter_is_not_the_duration_of_a_sealed_line(tmp_path):
    log = sealed_log(tmp_path, [{"duration_ms": 1}, {"msg": "GET /?duration_ms=9"}, {"rt": 2}] * 99)
    assert await counts_by(log, "", "@duration_ms") == {"1": 99, "": 99, "2000": 99}


@pytest.mark.parametrize("has_blocks", [False, True])
async def test_a_parameter_named_path_is_not_the_route_of_a_sealed_line(
    has_blocks, tmp_path, monkeypatch
):
    if not has_blocks:
        monkeypatch.setattr(row_output, "derived_blocks", lambda _: {})
    lines = [{"path": "/a"}, {"msg": "GET /x?path=/y"}, {"msg": "GET /x?a=1&path=/y"}]
    log = sealed_log(tmp_path, lines * 200)
    assert await counts_by(log, "", "@route") == {"/a": 200, "/x": 400}


async def test_routes_of_a_file_without_cell_blocks_come_from_its_paths(tmp_path, monkeypatch):
    monkeypatch.setattr(row_output, "derived_blocks", lambda _: {})
    log = sealed_log(
        tmp_path,
        [{"path": f"/{'ab'[row % 2]}/{row % 20}", "duration_ms": 2.5} for row in range(400)],
    )
    columns = set()
    read_groups = SealedFile.read_groups

    def noting(file, groups, names):
        columns.update(names)
        return read_groups(file, groups, names)

    monkeypatch.setattr(SealedFile, "read_groups", noting)
    assert await counts_by(log, '@route="/b/<*>"', "@route") == {"/b/<*>": 200}
    assert columns
    assert {"value", "_line"}.isdisjoint(columns)
    # A cell does not show whether its duration came from a sentence, so this reads the lines.
    assert await counts_by(log, "@duration_ms>2", "@duration_ms") == {"2.5": 400}
