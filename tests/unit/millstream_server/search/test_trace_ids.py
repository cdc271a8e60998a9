"""A search for a trace ID finds all its spellings, in every tier. An erasure does not."""

import json
import shutil
from itertools import product
from pathlib import Path
from uuid import UUID

import pytest

from millstream.v1.erasure_service_pb2 import PlanErasureRequest
from millstream.v1.policy_service_pb2 import Policy
from millstream_server.erasure.planning.plans import check_request
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.policies.risks import definition_warnings
from millstream_server.search.language.erasure_query import ErasureQuery
from millstream_server.search.language.parser import parse_query
from millstream_server.search.traces.query import query_for
from tests.fakes.sealed_search import ArchivedLog, SealedLog, UnsealedLog
from tests.fakes.stored_batches import stored_batch

JAEGER = "4b60fd9ae504820"
PADDED = JAEGER.zfill(32)
SPELLINGS = [
    JAEGER,
    JAEGER.zfill(16).upper(),
    PADDED,
    str(UUID(PADDED)),
    f"00-{PADDED}-{'1' * 16}-01",
]
OTHERS = [f"1{JAEGER}", f"{JAEGER}0", JAEGER.rjust(32, "a"), f"00-{'a1' * 16}-0{JAEGER}-01"]
DIGITS = "123456789012345"


# Release 0.6.0 has sealed ``stored_batches`` with row groups of ``GROUP_BYTES``.
GOLDEN = Path(__file__).parents[1] / "sealing/golden/trace-ids-0.6"
# Most row groups have only one spelling, which the index must not rule out.
GROUP_BYTES = 2000


def stored_batches():
    lines = [json.dumps({"trace_id": text, "order": text}) for text in SPELLINGS + OTHERS]
    lines += [f"level=info trace_id={PADDED}", json.dumps({"traceId": JAEGER})]
    lines += [json.dumps({"otelTraceID": each}) for each in (int(DIGITS), DIGITS.zfill(32))]
    return [
        stored_batch([(30 * number + row, 1000, None, line.encode(), []) for row in range(30)])
        for number, line in enumerate(lines)
    ]


@pytest.fixture(scope="module")
def logs(tmp_path_factory):
    logs = [UnsealedLog(stored_batches())]
    for kind, is_old in product((SealedLog, ArchivedLog), (False, True)):
        log = kind(tmp_path_factory.mktemp("sealed"), stored_batches(), group_bytes=GROUP_BYTES)
        if is_old:
            [paths] = log.segments.values()
            shutil.copy(GOLDEN / "golden.outline", paths.outline)
            shutil.copy(GOLDEN / "golden.parquet", paths.parquet)
            shutil.copy(GOLDEN / "golden.search", paths.index)
            log.may_need_refresh = True
        logs.append(log)
    return logs


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        *((f"trace_id={text}", len(SPELLINGS) + 2) for text in SPELLINGS),
        (f"trace_id=* trace_id!={JAEGER}", len(OTHERS)),
        (f"otelTraceID={DIGITS}", 2),
        (f"otelTraceID=0{DIGITS}", 2),
        (f"order={JAEGER}", 1),
        (f"trace_id==={PADDED}", 2),
        (f"mentions=<both> trace_id={PADDED}", 2),
    ],
)
async def test_hits_and_counts_agree_about_the_spellings(logs, query, expected):
    for log in logs:
        [counted] = (await log.search(query, count={})).counts
        assert len((await log.search(query)).hits) == counted.count == 30 * expected


@pytest.mark.parametrize("spelling", [JAEGER, PADDED])
@pytest.mark.parametrize("kind", [str, int])
async def test_a_trace_includes_the_lines_with_its_decimal_id_of_datadog(spelling, kind, tmp_path):
    number = int(JAEGER, 16)
    lines = [json.dumps({"dd": {"trace_id": kind(each)}}).encode() for each in (number, number + 1)]
    batches = [stored_batch([(at, 1000, None, line, []) for at, line in enumerate(lines)])]
    for log in (UnsealedLog(batches), SealedLog(tmp_path, batches)):
        assert len((await log.search(query_for(spelling))).hits) == 1


def test_the_index_is_asked_for_the_digits_without_their_padding():
    assert parse_query(f"trace_id={PADDED}").required()[0] == [JAEGER, str(UUID(PADDED))]


def test_an_erasure_removes_only_the_spelling_that_it_names():
    erasure = ErasureQuery(f"trace_id={JAEGER}", anywhere=False)
    lines = [json.dumps({"trace_id": text}).encode() for text in (JAEGER, PADDED)]
    assert [erasure.erases(ParsedLine("t", None, line, ())) for line in lines] == [True, False]


@pytest.mark.parametrize(
    ("query", "count"),
    [
        (f"trace_id={JAEGER}", 1),
        (f"@offset>3 service=shop NOT traceID in ({PADDED}, 7)", 1),
        (f"trace_id==={PADDED}", 0),
        (f"order={JAEGER} trace_id=7", 0),
    ],
)
def test_an_erasure_and_a_policy_warn_if_a_search_finds_further_spellings(query, count):
    of_erasure = check_request(PlanErasureRequest(query=query))
    of_policy = list(definition_warnings(Policy(where=query)))
    for warnings in (of_erasure, of_policy):
        assert sum("leading zeros" in text and JAEGER not in text for text in warnings) == count
