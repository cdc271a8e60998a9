"""The calls of one search are joined into one result."""

import pickle

import pytest

from millstream import IncompleteSearchError, OffsetOutOfRangeError
from millstream._search.state import SearchState
from millstream.v1 import errors_pb2
from millstream.v1 import search_service_pb2 as pb

DELETED = pb.SearchFailure(
    topic="t", partition=1, error=errors_pb2.ERROR_REASON_OFFSET_OUT_OF_RANGE, message="deleted"
)


def response(hits=0, **progress):
    return pb.SearchResponse(hits=[pb.SearchHit()] * hits, progress=progress, cursor=b"next")


def test_the_next_call_has_the_last_cursor_and_the_remaining_limit():
    state = SearchState(pb.SearchRequest(limit=5, follow=True), allow_partial=False)
    state.take(response(3))
    state.take(response(4, following=True))
    assert (state.begin_call().cursor, state.begin_call().limit) == (b"next", 2)


def test_the_failures_and_bytes_of_an_earlier_call_are_kept():
    state = SearchState(pb.SearchRequest(), allow_partial=False)
    state.take(response(failures=[DELETED], bytes_searched=10))
    state.begin_call()
    assert state.take(response(bytes_searched=5)).progress.bytes_searched == 15
    with pytest.raises(IncompleteSearchError, match=r"1 partition .* t-1: deleted") as raised:
        state.check_complete()
    assert isinstance(
        pickle.loads(pickle.dumps(raised.value)).failures["t", 1], OffsetOutOfRangeError
    )


def test_counts_and_their_failures_start_again_with_each_call():
    state = SearchState(pb.SearchRequest(count={}), allow_partial=False)
    state.take(pb.SearchResponse(counts=[{"count": 1}], progress={"failures": [DELETED]}))
    state.begin_call()
    state.take(pb.SearchResponse(counts=[{"count": 2}]))
    state.check_complete()
    assert [one.count for one in state.counts] == [2]


def test_a_tail_warns_once_each_time_that_a_partition_fails(caplog):
    caplog.set_level("WARNING", "millstream")
    state = SearchState(pb.SearchRequest(follow=True), allow_partial=False)
    for failures in ([DELETED], [DELETED], [], [DELETED]):
        state.take(response(following=True, failures=failures))
    assert caplog.messages == ["1 partition could not be searched completely: t-1: deleted"] * 2
