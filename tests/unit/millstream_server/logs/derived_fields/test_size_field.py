"""Searches with ``@bytes``."""

import json
from collections import Counter

import pytest

from millstream.v1.search_fields_pb2 import FieldList, ListFieldsRequest
from millstream_server.sealing.columns import summaries
from millstream_server.sealing.parquet.reader import SealedFile
from millstream_server.sealing.worker import row_output
from millstream_server.search.results.fields.merge import FieldTotals
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.memory_search import MemoryCluster
from tests.fakes.sealed_search import ArchivedLog, SealedLog, UnsealedLog
from tests.fakes.stored_batches import stored_batch

SUM = {"fields": ["service"], "statistics": ["sum(@bytes)"]}
LINES = [
    {"service": "ab"[row % 2], "msg": ("paid", "größer", "late")[row % 3] + "!" * (row % 50)}
    for row in range(600)
]
VALUES = [json.dumps(line, ensure_ascii=False).encode() for line in LINES]


def batches_of(values):
    headers = [("host", b"not counted")]
    return [
        stored_batch([(row, NOW_MS, b"key", value, headers) for row, value in enumerate(values)])
    ]


@pytest.fixture(params=["unsealed", "sealed", "archived"])
def log(request, tmp_path):
    if request.param == "unsealed":
        return UnsealedLog(batches_of(VALUES))
    kind = SealedLog if request.param == "sealed" else ArchivedLog
    return kind(tmp_path, batches_of(VALUES), files=1, group_bytes=10_000)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("query", "accepts"),
    [
        ("", lambda value: True),
        ("paid", lambda value: b"paid" in value),
        ("@bytes>60", lambda value: len(value) > 60),
        ("@bytes=45 OR late", lambda value: len(value) == 45 or b"late" in value),
        ("NOT (@bytes<50 paid)", lambda value: not (len(value) < 50 and b"paid" in value)),
    ],
)
async def test_conditions_and_sums_use_the_size_of_the_value(log, query, accepts):
    expected = Counter()
    for line, value in zip(LINES, VALUES, strict=True):
        expected[line["service"]] += len(value) if accepts(value) else 0
    response = await log.search(query, count=SUM)
    assert {count.values[0]: count.statistics[0].value for count in response.counts} == expected
    assert not response.progress.warnings
    hits = (await log.search(query)).hits
    assert [hit.record.value for hit in hits] == list(filter(accepts, VALUES))


async def test_a_record_without_a_value_has_no_bytes():
    log = UnsealedLog(batches_of([None, b"", b'{"@bytes":0}'] * 40))
    response = await log.search("@bytes=0", count={"statistics": ["max(@bytes)"]})
    assert (response.counts[0].count, response.counts[0].statistics[0].value) == (80, 0)


def summary_without_totals(*arguments):
    summary = summaries._decode_counts(summaries.summarize_counts(*arguments))
    summary.value_bytes = []
    return summaries._encode(summary)


@pytest.mark.parametrize(
    ("query", "function", "has_totals", "reads_lengths"),
    [
        ("", "sum", True, False),
        ("service=a", "avg", True, False),
        ("", "sum", False, True),
        ("", "max", True, True),
        ("@bytes>60", "sum", True, True),
    ],
)
async def test_the_sizes_of_sealed_lines_need_no_values(
    tmp_path, monkeypatch, query, function, has_totals, reads_lengths
):
    if not has_totals:  # As in a file of format 3.
        monkeypatch.setattr(row_output, "summarize_counts", summary_without_totals)
    count = {"fields": ["service"], "statistics": [f"{function}(@bytes)"]}
    expected = await UnsealedLog(batches_of(VALUES)).search(query, count=count)
    log = SealedLog(tmp_path, batches_of(VALUES), files=1, group_bytes=10_000)
    columns = set()
    read_groups = SealedFile.read_groups

    def noting(file, groups, names):
        columns.update(names)
        return read_groups(file, groups, names)

    monkeypatch.setattr(SealedFile, "read_groups", noting)
    assert (await log.search(query, count=count)).counts == expected.counts
    assert ("length" in columns) == reads_lengths
    assert {"value", "_line"}.isdisjoint(columns)


async def test_hits_and_lists_of_fields_have_the_size_on_request():
    cluster = MemoryCluster(logs=[["four", "seven b", "four"]])
    hits = (await cluster.search(fields=["@bytes"])).hits
    assert [hit.fields["@bytes"] for hit in hits] == ["4", "7", "4"]
    totals = FieldTotals(ListFieldsRequest(fields=["@bytes"], top=5), with_prefixes=False)
    await cluster.search(aggregation=totals, count={})
    listed = FieldList()
    list(totals.write(listed))
    assert {each.value: each.count for each in listed.fields[0].values} == {"4": 2, "7": 1}
