"""A plan covers every offset that may have the text, and admits what it could not examine."""

import pytest

from millstream.v1 import erasure_service_pb2 as pb
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.backup_metadata_pb2 import BackupDestination
from millstream_protocol.v1.broker_erasure_service_pb2 import FindMatchesResponse
from millstream_server.broker.erasing.rules import offsets
from millstream_server.broker.erasing.rules.plans import (
    add_matches,
    check_request,
    unscanned_topics,
)
from millstream_server.broker.erasing.rules.selection import Target
from millstream_server.broker.erasing.rules.split_lines import Piece, SplitLines
from millstream_server.erasure.offsets import ErasedOffsets, ErasedRun
from millstream_server.logs.queries.language.erasure_query import ErasureQuery, LineContent
from tests.fakes.erasure_images import IMAGE, LOGS, with_erasures


@pytest.mark.parametrize(
    ("wanted", "advice"),
    [
        ({"query": " "}, "topic trim"),
        ({"query": 'user~"hunter2("'}, "invalid at character"),
        ({"query": "hunter2", "since_ms": 5, "until_ms": 5}, "later"),
    ],
)
def test_an_invalid_request_is_rejected_without_quoting_it(wanted, advice):
    with pytest.raises(ServiceError, match=advice) as raised:
        check_request(pb.PlanErasureRequest(**wanted))
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize(
    "query",
    [
        *('""', "' '", "*", "**", 'a OR ""', 'service=api ""', 'hunter2 NOT ""', "a OR (b *)"),
        *('user=""', 'user!=""', 'user===""', "user=**", 'user~""', 'user>""', 'user in (a, "")'),
        *('"password":""', "message=*", 'message~".*"', "message~."),
    ],
)
def test_a_term_that_is_blank_or_matches_every_line_is_rejected(query):
    with pytest.raises(ServiceError, match="unset variable, or use `millstream topic trim`"):
        check_request(pb.PlanErasureRequest(query=query))


def test_a_condition_without_a_value_is_rejected():
    with pytest.raises(ServiceError, match="invalid at character 10"):
        check_request(pb.PlanErasureRequest(query="password="))


@pytest.mark.parametrize(
    "query", ["password=*", '"*"', "q", "hun*2", "user!=ann", 'token~".*"', '{"a":"b","c":""}']
)
def test_a_term_that_selects_some_lines_is_accepted(query):
    check_request(pb.PlanErasureRequest(query=query))


def test_the_further_records_are_unknown_once_an_older_leader_has_taken_part():
    summary = pb.ErasurePlan(further_record_count=0)
    current = FindMatchesResponse(further_record_count=2)
    for _ in range(2):
        add_matches(summary, "logs", current, anywhere=False)
    assert summary.further_record_count == 4
    for found in (FindMatchesResponse(), current):
        add_matches(summary, "logs", found, anywhere=False)
        assert not summary.HasField("further_record_count")


def test_a_leader_that_ignores_anywhere_fails_the_plan():
    with pytest.raises(ServiceError, match="upgrade all brokers"):
        add_matches(pb.ErasurePlan(), "logs", FindMatchesResponse(), anywhere=True)


def test_unscanned_records_matter_with_a_separate_backup_or_for_a_named_deleted_topic():
    targets = [Target("logs", LOGS, [0]), Target("gone", b"id", [0], is_deleted=True)]
    records = pb.ErasedRecords(unscanned=[{"topic_id": each.topic_id} for each in targets])
    assert unscanned_topics(records, targets, ["*"], IMAGE) == []
    assert unscanned_topics(records, targets, ["logs", "gone"], IMAGE) == ["gone"]
    backed_up = with_erasures(destinations={"url": BackupDestination()})
    assert unscanned_topics(records, targets, ["*"], backed_up) == ["gone", "logs"]


def test_trimmed_offsets_that_the_backup_lacks_are_unscanned():
    assert offsets.unscanned_offsets([], 0) == []
    assert offsets.unscanned_offsets([range(5), range(5, 9)], 9) == []
    gaps = [range(2), range(5, 7), range(8, 10)]
    assert offsets.unscanned_offsets([range(2, 5), range(7, 8)], 10) == gaps


def test_only_nearby_ranges_are_read_together():
    ranges = [range(90_000, 90_001), range(5, 100), range(10, 20), range(200, 201)]
    assert offsets.bridged(ranges) == [range(5, 201), range(90_000, 90_001)]


@pytest.mark.parametrize(
    ("run", "expected"),
    [
        (ErasedRun(3, 4, 1), False),
        (ErasedRun(3, 5, 1), True),
        (ErasedRun(3, 5, 2), False),
        (ErasedRun(10, 12, 1), False),
    ],
)
def test_a_set_aside_match_must_not_name_another_record_of_the_log(run, expected):
    own = ErasedOffsets([ErasedRun(3, 4, 1)])
    assert offsets.names_other_records([run], range(10), lambda _: 1, own) == expected


@pytest.mark.parametrize("bytes_max", [1, 8, 12, 1000])
@pytest.mark.parametrize(
    ("query", "expected"),
    [("bc", "a"), ("de", "a"), ("fg", "a"), ("aaa hhh", "a"), ("NOT hhh", "b"), ("bx", "")],
)
def test_windows_give_the_same_result_as_whole_lines(query, expected, bytes_max):
    stored = [("a", b"aaab"), ("b", b"xxxx"), ("a", b"cccd"), ("a", b"eeef"), ("a", b"ghhh")]
    values = {Piece(offset, 1, name, 4): value for offset, (name, value) in enumerate(stored)}
    erasure = ErasureQuery(query, anywhere=False)
    lines = SplitLines(erasure, [*reversed(values), *values])
    for portion in lines.portions(bytes_max):
        assert sum(map(len, portion)) <= max(2, bytes_max // 4)
        for window in portion:
            pieces = [LineContent(None, values[piece], ()) for piece in window]
            lines.add_reaches(window[0].split_id, erasure.reaches_in("logs", pieces))
    matching = [piece for line in lines.matching(erasure.reach) for piece in line]
    assert matching == [piece for piece in values if piece.split_id == expected]
