"""An erasure finds its text in headers and keys, on request in names, and in whole split lines."""

import pytest

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.search.language.erasure_query import (
    ErasureQuery,
    LineContent,
)
from millstream_server.search.language.parser import QueryError
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.messages import filter_of
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.sealed_search import ArchivedLog, SealedLog, UnsealedLog
from tests.fakes.stored_batches import stored_batch, stored_kafka_batch

IN_VALUES = [
    (None, b"login of JDoeVille", []),
    (None, b"started", [("user", b"jdoeville-admin")]),
    (None, b"started", [("host", b"jdoeville-laptop")]),
    (None, b"started", [("file", b"/srv/JDOEVILLE/app.log")]),
    (None, b'{"service":"shop"}', [("service", b"notebook-jdoeville")]),
    (b"user:jdoeville", b"started", []),
    (b"jdoeville", None, []),
    (rb'{"user":"jd\u006feville"}', b"started", []),
]
IN_NAMES = [
    (b'{"jdoeville":7}', b"started", []),
    (None, b"started", [("seen-by-jdoeville", None)]),
    (None, b'{"users":[{"mr_jdoeville":1}]}', []),
    (None, rb'{"jd\u006feville":1}', []),
]
RECORDS = [*IN_VALUES, *IN_NAMES, (b"ann", b"started", [("host", b"web")])]


def offsets_of(runs):
    return [offset for run in runs for offset in range(run.start_offset, run.end_offset)]


@pytest.mark.slow
@pytest.mark.parametrize("batch_of", [stored_batch, stored_kafka_batch])
@pytest.mark.parametrize("stored", [UnsealedLog, SealedLog, ArchivedLog])
async def test_a_scan_separates_the_matches_from_the_further_records(stored, batch_of, tmp_path):
    batches = [batch_of([(offset, NOW_MS, *each)]) for offset, each in enumerate(RECORDS)]
    log = stored(batches) if stored is UnsealedLog else stored(tmp_path, batches, group_bytes=1)
    for anywhere, count in ((False, len(IN_VALUES)), (True, len(RECORDS) - 1)):
        matched = []
        further = []
        for offset in range(len(RECORDS)):
            request = pb.SearchSpanRequest(
                erasure={"query": '"jdoeville"', "anywhere": anywhere},
                start_offset=offset,
                end_offset=offset + 1,
                erasure_matches={},
            )
            response = await log.search_chunk(None, request)
            matched += offsets_of(response.erasure_matches.matched)
            further += offsets_of(response.erasure_matches.further)
        assert matched == [*range(count)]
        assert further == [*range(count, len(RECORDS) - 1)]


@pytest.mark.parametrize(
    ("query", "is_erased"),
    [
        ("hunter2 NOT test", True),
        ("hunter2 NOT login", False),
        ("NOT NOT test", True),
        ("hunter2 test customer", True),
        ("/te*.log", True),
        (r"a\tb", True),
        ("file=test", False),
        ("stream OR 250000", False),
    ],
)
def test_only_text_that_is_not_negated_has_the_wider_reach(query, is_erased):
    headers = [("file", b"/test/app.log"), ("host", b"a\tb"), ("__stream__", b"2,0,250000")]
    line = ParsedLine("logs", b"customer-7", b"login with hunter2", headers)
    assert ErasureQuery(query, anywhere=True).erases(line) == is_erased


@pytest.mark.parametrize(
    ("query", "is_erased"),
    [
        ("hunter2", True),
        ("hun*end", True),
        ("ann end", True),
        ("user=ann", True),
        ("user!=bob", True),
        ("NOT ann", False),
        ("NOT hunter2", False),
        ("end NOT ann", False),
        ("user!=ann", False),
        ('user===""', False),
    ],
)
def test_the_pieces_of_a_line_are_judged_together(query, is_erased):
    values = (b'{"user":"ann","text":"hun', b"ter2 and so on ", b'to the end"}')
    erasure = ErasureQuery(query, anywhere=False)
    reaches = erasure.reaches_in("logs", [LineContent(None, value, ()) for value in values])
    assert erasure.holds_for(reaches, erasure.reach) == is_erased


def test_a_condition_that_a_search_finds_in_one_piece_matches_the_line():
    erasure = ErasureQuery("user=ann", anywhere=False)
    pieces = [LineContent(None, value, ()) for value in (b"text", b"user=ann", b"more")]
    assert erasure.holds_for(erasure.reaches_in("logs", pieces), erasure.reach)


def test_the_text_of_a_search_cannot_select_an_erasure():
    with pytest.raises(QueryError):
        compiled(filter_of(pb.SearchSpanRequest(query=") erasure ANYWHERE jdoeville")))
