"""A plan covers every offset that may have the text, and admits what it could not examine."""

import pytest

from millstream.v1 import erasure_service_pb2 as pb
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.backup_metadata_pb2 import Erasure
from millstream_protocol.v1.broker_erasure_service_pb2 import (
    DescribeErasingResponse,
    FindMatchesResponse,
)
from millstream_server.cluster.erasures.wire import decode_erasure, encode_records
from millstream_server.erasure.planning import scanned_offsets as offsets
from millstream_server.erasure.planning.plans import (
    add_brokers,
    add_matches,
    check_request,
    checks_fields,
    damaged_folder_warnings,
    named_deleted_topics,
)
from millstream_server.erasure.planning.selection import TargetTopic
from millstream_server.erasure.planning.split_lines import PieceLocation, SplitLines
from millstream_server.search.language.erasure_query import ErasureQuery, LineContent
from millstream_server.storage.model.erased_offsets import ErasedOffsets, ErasedRun, set_aside_id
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


def test_a_plan_adds_up_the_further_records_of_its_partitions():
    summary = pb.ErasurePlan(further_record_count=0)
    current = FindMatchesResponse(further_record_count=2)
    for _ in range(2):
        add_matches(summary, "logs", current)
    assert summary.further_record_count == 4


def test_a_named_deleted_topic_is_worth_one_erasure_without_a_match():
    targets = [TargetTopic("logs", LOGS, [0]), TargetTopic("gone", b"id", [0], is_deleted=True)]
    assert named_deleted_topics(targets, ["*"], IMAGE) == []
    assert named_deleted_topics(targets, ["logs", "gone"], IMAGE) == ["gone"]
    assert not named_deleted_topics(targets, ["gone"], with_erasures(Erasure(topic_ids=[b"id"])))


@pytest.mark.parametrize("leftovers", [[], [LOGS]])
def test_a_broker_that_is_down_is_a_remaining_place_unless_an_erasure_will_wait_for_it(leftovers):
    summary = pb.ErasurePlan()
    brokers = {1: DescribeErasingResponse(leftover_topic_ids=leftovers), 2: None}
    add_brokers(summary, [TargetTopic("logs", LOGS, [0])], brokers)
    assert summary.unscanned_topics == (["logs"] if leftovers else [])
    assert len(summary.remaining_places) == (0 if leftovers else 1)


def test_lost_records_of_the_continuous_backup_are_one_remaining_place():
    summary = pb.ErasurePlan()
    for _ in range(2):
        add_matches(summary, "logs", FindMatchesResponse(has_lost_records=True))
    [place] = summary.remaining_places
    assert "backup --force" in place
    assert summary.warnings == [place]


@pytest.mark.parametrize("query", ["ann", "secret=<email>", "@record=logs:0@1", "ann user=ann"])
def test_only_conditions_on_fields_need_a_decoded_record(query):
    assert checks_fields(query) == ("user=" in query)


def test_a_broker_that_would_delete_a_damaged_folder_prevents_the_erasure():
    assert damaged_folder_warnings(2, DescribeErasingResponse()) == []
    with pytest.raises(ServiceError, match="would delete /a"):
        damaged_folder_warnings(2, DescribeErasingResponse(set_aside_folders=["/a.damaged"]))


def test_set_aside_matches_in_the_place_of_other_records_are_stored_apart():
    others = ErasedRun(0, 1, 1), ErasedRun(3, 4, 1), ErasedRun(14, 15, 2)
    runs = [*others, ErasedRun(12, 13, 1)]
    shared, apart = offsets.divide_set_aside(runs, range(2, 10), lambda _: 1, ErasedOffsets(), 2)
    assert (shared.runs, apart.runs) == ((ErasedRun(12, 13, 1),), others)
    partitions = {set_aside_id(b"0123456789abcdef", 2): ErasedOffsets([ErasedRun(3, 4, 1)])}
    golden = b"\n\x24\n\x1a0123456789abcdef/set-aside\x10\x02\x18\x01\x22\x02\x03\x01"
    assert encode_records(partitions).SerializeToString() == golden
    records = pb.ErasedRecords.FromString(golden)
    assert decode_erasure(1, records).partitions == partitions


def test_trimmed_offsets_that_the_backup_lacks_are_unscanned():
    assert offsets.unscanned_offsets([], [range(5)]) == []
    assert offsets.unscanned_offsets([range(9)], [range(5), range(5, 12)]) == []
    gaps = [range(2), range(5, 7), range(8, 10)]
    assert offsets.unscanned_offsets([range(3), range(4, 10)], [range(2, 5), range(7, 8)]) == gaps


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
    values = {
        PieceLocation(offset, 1, name, 4): value for offset, (name, value) in enumerate(stored)
    }
    erasure = ErasureQuery(query, anywhere=False)
    lines = SplitLines(erasure, [*reversed(values), *values])
    for portion in lines.portions(bytes_max):
        assert sum(map(len, portion)) <= max(2, bytes_max // 4)
        for window in portion:
            pieces = [LineContent(None, values[piece], ()) for piece in window]
            lines.add_reaches(window[0].split_id, erasure.reaches_in("logs", pieces))
    matching = [piece for line in lines.matching(erasure.reach) for piece in line]
    assert matching == [piece for piece in values if piece.split_id == expected]


@pytest.mark.parametrize(
    ("query", "is_in_doubt"),
    [
        ("user=ann", True),
        ("user!=ann", True),
        ('NOT user===""', True),
        ("user=ann OR absent", True),
        ("tea user=ann NOT user=bob", True),
        ("ann", False),
        ("user=ann absent", False),
        ("user=ann OR tea", False),
        ("service=shop tea", False),
        ("@topic=*", False),
    ],
)
def test_a_line_in_several_windows_is_reported_if_its_fields_could_decide(query, is_in_doubt):
    values = [b'{"user":', b'"ann","item":', b'"tea"}']
    pieces = [PieceLocation(offset, 1, "a", 4) for offset in (7, 8, 9)]
    erasure = ErasureQuery(query, anywhere=False)
    for bytes_max, expected in (12, []), (8, [7] if is_in_doubt else []):
        lines = SplitLines(erasure, pieces)
        for [window] in lines.portions(bytes_max):
            contents = [
                LineContent(None, values[piece.offset - 7], [("service", b"shop")])
                for piece in window
            ]
            lines.add_reaches("a", erasure.reaches_in("logs", contents))
        assert lines.doubtful_offsets() == expected
