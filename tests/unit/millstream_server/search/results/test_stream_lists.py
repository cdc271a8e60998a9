"""Lists of labels, values and series agree with the lines, however these are stored."""

import json
from collections import Counter
from itertools import cycle
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest

from millstream.shared.units.formats import format_timestamp
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.fields.loki.streams import PushedStream
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.sealing.rows import schema
from millstream_server.search.logql.calls import lists
from millstream_server.search.logql.calls.context import QueryContext
from millstream_server.search.logql.syntax.parser import parse_log_query
from millstream_server.search.logql.vectors.volumes import VolumeQuery, total_volumes
from millstream_server.search.results.streams import collector, merge
from millstream_server.search.scan.sealed import source as sealed_source
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.sealed_search import ArchivedLog, SealedLog, UnsealedLog
from tests.fakes.stored_batches import stored_batch

pytestmark = pytest.mark.slow

COUNT = 600
SELECTORS = {
    "{}": lambda labels, text: True,
    '{service_name="shop"}': lambda labels, text: labels["service_name"] == "shop",
    '{pod=~"p1.*"}': lambda labels, text: labels.get("pod", "").startswith("p1"),
    '{pod="", host!=""}': lambda labels, text: "host" in labels,
    '{detected_level="warn"} |= "7"': lambda labels, text: "warning" in text and "7" in text,
    '{trace="1"}': lambda labels, text: False,
}


def line(offset):
    """Return the labels, the text and the headers."""
    random = Random(offset)
    service, level = random.choice(("shop", "Shop", "auth")), random.choice(("info", "warning"))
    labels = {"topic": "logs", "service_name": service, "detected_level": level[:4]}
    if offset % 3 == 0:
        pushed = {"app": service, "pod": f"p{offset // 20}"}
        headers = PushedStream(pushed).headers(offset, [("trace", "1")])
        return labels | pushed, f"level={level} n={offset}", list(headers)
    if offset % 50 == 1:
        return labels | {"service_name": "unknown_service", "detected_level": "unknown"}, "hi", []
    host = f"h{offset // 30}"
    # No column holds an array.
    fields = {"level": level, "service": service, "host": [host] if offset in (5, 202) else host}
    return labels | {"host": host}, json.dumps(fields), [("trace", b"1")]


LINES = list(map(line, range(COUNT)))


def times_ns(start=0, end=COUNT):
    return range((NOW_MS + start) * 10**6, (NOW_MS + end) * 10**6)


def context_of(log):
    async def run_logql(logql, _request, _caller, aggregation, times_ms, _accepts_topic):
        since, until = map(format_timestamp, times_ms)
        yield await log.search("", aggregation, logql, count={}, since=since, until=until)

    return QueryContext(SimpleNamespace(run_logql=run_logql), None)


@pytest.fixture(scope="module")
def logs(tmp_path_factory):
    records = [(at, NOW_MS + at, None, each[1].encode(), each[2]) for at, each in enumerate(LINES)]
    batches = [stored_batch(records[at : at + 20]) for at in range(0, COUNT, 20)]
    kinds = {"sealed": SealedLog, "archived": ArchivedLog, "unindexed": SealedLog}
    logs = {
        name: new(tmp_path_factory.mktemp(name), batches, files=2) for name, new in kinds.items()
    }
    for paths in logs["unindexed"].segments.values():
        Path(paths.index).unlink()
    return logs | {"unsealed": UnsealedLog(batches)}


@pytest.mark.sampled
@pytest.mark.parametrize("tier", ["unsealed", "sealed", "archived", "unindexed"])
@pytest.mark.parametrize("stops_early", [False, True])
async def test_lists_have_exactly_the_selected_streams(
    logs, tier, stops_early, monkeypatch
) -> None:
    context = context_of(logs[tier])
    if stops_early:
        monkeypatch.setattr(collector, "_CHARACTERS_MAX", 600)
        monkeypatch.setattr(collector, "_PORTION_LINES", 16)
        monkeypatch.setattr(sealed_source, "_LISTED_GROUPS_PER_STEP", 2)
        monkeypatch.setattr(logs[tier], "is_late", cycle([False] * 30 + [True]).__next__)
    borders = (0, COUNT) if stops_early else (201, 555)
    for text, accepts in SELECTORS.items():
        selector, times = parse_log_query(text, may_match_all=True), times_ns(*borders)
        selected = [each for each in LINES[slice(*borders)] if accepts(*each[:2])]
        streams = [*map(dict, sorted({tuple(sorted(each[0].items())) for each in selected}))]
        assert await lists.series(context, [selector], times) == streams
        names = sorted({name for labels in streams for name in labels})
        assert await lists.label_names(context, selector, times) == names
        pods = sorted({labels["pod"] for labels in streams if "pod" in labels})
        assert await lists.label_values(context, "pod", selector, times) == pods
        stats = await lists.index_stats(context, selector, times)
        assert (stats.streams, stats.entries) == (len(streams), len(selected))
        assert stats.bytes == sum(len(each[1]) for each in selected)
        counts = Counter(name for name, _ in {pair for each in streams for pair in each.items()})
        assert await lists.label_cardinalities(context, selector, times) == counts
        sizes = Counter()
        for labels, line_text, _ in selected:
            sizes[(("service_name", labels["service_name"]),)] += len(line_text)
        query = VolumeQuery(selector, ("service_name",), by_label_name=False, limit=100)
        volumes, _ = await total_volumes(context, query, times)
        assert volumes == {labels: {times.stop: size} for labels, size in sizes.items()}


async def test_overlapping_selectors_list_each_series_once(logs) -> None:
    context = context_of(logs["sealed"])
    *parts, whole = (parse_log_query(f'{{pod=~"p[{each}]"}}') for each in (12, 23, 123))
    united = await lists.series(context, parts, times_ns())
    assert united == await lists.series(context, [whole], times_ns())
    assert {labels["pod"] for labels in united} == {"p1", "p2", "p3"}


async def test_a_list_of_sealed_streams_reads_no_lines(logs, monkeypatch) -> None:
    columns, read_groups = set(), SealedFile.read_groups

    def noting(file, groups, names):
        columns.update(names)
        return read_groups(file, groups, names)

    monkeypatch.setattr(SealedFile, "read_groups", noting)
    logs["sealed"].restart_worker()
    context = context_of(logs["sealed"])
    assert "pod" in await lists.label_names(context, None, times_ns())
    assert not columns
    await lists.label_names(context, None, times_ns(333, 555))
    assert columns
    assert columns.isdisjoint((schema.VALUE, schema.LINE, schema.HEADERS))


async def test_too_many_values_fail_only_the_list_that_has_them(logs, monkeypatch) -> None:
    monkeypatch.setattr(merge, "ITEMS_MAX", 10)
    context = context_of(logs["sealed"])
    with pytest.raises(ServiceError, match=r"10 label values.*narrow the selector") as raised:
        await lists.label_values(context, "pod", None, times_ns())
    assert raised.value.reason is Reason.INVALID_REQUEST
    assert await lists.label_values(context, "app", None, times_ns()) == ["Shop", "auth", "shop"]


async def test_a_list_fails_if_a_partition_could_not_be_searched(logs, monkeypatch) -> None:
    async def fail(_partition, _request):
        raise ServiceError(Reason.UNAVAILABLE, "no leader")

    monkeypatch.setattr(logs["sealed"], "search_chunk", fail)
    with pytest.raises(ServiceError, match="logs:0 could not be searched completely: no leader"):
        await lists.label_names(context_of(logs["sealed"]), None, times_ns())
