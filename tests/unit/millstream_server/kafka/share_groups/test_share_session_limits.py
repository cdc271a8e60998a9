"""The limits on a broker's share sessions, and the batches that it builds."""

import pytest

from millstream.v1.queue_service_pb2 import (
    ACKNOWLEDGE_TYPE_ACCEPT,
    ACKNOWLEDGE_TYPE_RENEW,
    Acknowledgement,
    Delivery,
)
from millstream_protocol.errors import ServiceError
from millstream_server.kafka.share_groups.batches import encode_batches
from millstream_server.kafka.share_groups.sessions import (
    CLOSING_EPOCH,
    PARTITIONS_PER_SESSION_MAX,
    REJECTED_PER_SESSION_MAX,
    SESSIONS_PER_CONNECTION_MAX,
    ShareSessions,
)
from tests.fakes.kafka_batches import read_by_kafka


def test_a_closed_session_makes_room_for_another():
    sessions = ShareSessions(sessions_max=1)
    first = sessions.open("group", "a", "connection", "")
    with pytest.raises(ServiceError, match="SHARE_SESSION_LIMIT_REACHED"):
        sessions.open("group", "b", "connection", "")
    assert sessions.close_all("connection") == [first]
    assert sessions.open("group", "a", "connection", "") is not first


def test_the_sessions_share_a_limit_on_their_partitions():
    sessions = ShareSessions(partitions_max=2)
    first, second = (sessions.open("group", member, "connection", "") for member in "ab")
    sessions.change_partitions(first, [(b"", 0), (b"", 1)], [], list)
    with pytest.raises(ServiceError, match="SHARE_SESSION_LIMIT_REACHED"):
        sessions.change_partitions(second, [(b"", 0)], [], list)
    sessions.resume("group", "a", CLOSING_EPOCH)
    sessions.change_partitions(second, [(b"", 0), (b"", 1)], [], list)


def test_the_sessions_share_a_limit_on_the_unacknowledged_records_that_they_remember():
    sessions = ShareSessions(held_max=2)
    first, second = (sessions.open("group", member, "connection", "") for member in "ab")

    def deliver(session):
        records = [{"offset": offset} for offset in range(3)]
        sessions.note_delivered(session, 1, [Delivery(records=records)])
        return [offset for _, _, offset in session.held]

    assert deliver(first) == [1, 2]
    sessions.note_acknowledged(first, [Acknowledgement(type=ACKNOWLEDGE_TYPE_RENEW, offsets=[1])])
    assert deliver(second) == []
    sessions.note_acknowledged(first, [Acknowledgement(type=ACKNOWLEDGE_TYPE_ACCEPT, offsets=[1])])
    assert deliver(second) == [2]
    sessions.resume("group", "a", CLOSING_EPOCH)
    assert len(deliver(second)) == 2


def test_one_connection_cannot_take_all_sessions():
    sessions = ShareSessions()
    for number in range(SESSIONS_PER_CONNECTION_MAX):
        sessions.open("group", str(number), "connection", "")
    with pytest.raises(ServiceError, match="the connection already has"):
        sessions.open("group", "more", "connection", "")
    assert sessions.open("group", "0", "connection", "").member_id == "0"
    assert sessions.open("group", "more", "another", "").member_id == "more"


def test_one_session_cannot_take_all_partitions():
    sessions = ShareSessions()
    session = sessions.open("group", "a", "connection", "")
    keys = [(b"", number) for number in range(PARTITIONS_PER_SESSION_MAX)]
    sessions.change_partitions(session, keys, [], dict.fromkeys)
    with pytest.raises(ServiceError, match="a share session can have at most"):
        sessions.change_partitions(session, [(b"more", 0)], [], list)


def test_a_rejected_partition_counts_against_no_limit_and_joins_once_it_is_readable():
    sessions = ShareSessions(partitions_max=1)
    first, second = (sessions.open("group", member, "connection", "") for member in "ab")
    for session in (first, second):
        sessions.change_partitions(session, [(b"", 0)], [], lambda keys: [])
    sessions.change_partitions(second, [], [], list)
    assert (list(first.partitions), list(second.partitions)) == ([], [(b"", 0)])


def test_a_client_must_list_dropped_partitions_again_once_they_may_be_readable():
    sessions = ShareSessions()
    session = sessions.open("group", "a", "connection", "")
    keys = [(b"", number) for number in range(100)]
    for added in (keys, []):
        sessions.change_partitions(session, added, [], lambda keys: [])
    assert len(session.rejected) == REJECTED_PER_SESSION_MAX
    with pytest.raises(ServiceError, match="INVALID_SHARE_SESSION_EPOCH"):
        sessions.change_partitions(session, [], [], list)
    sessions.change_partitions(sessions.open("group", "a", "connection", ""), keys, [], list)
    assert list(session.partitions) == keys


def test_a_batch_has_one_leader_epoch_and_offsets_that_its_deltas_can_express():
    places = [(1, 3), (5, 3), (6, 4), (1 << 40, 4)]
    records = [{"offset": offset, "leader_epoch": epoch} for offset, epoch in places]
    deliveries = [Delivery(records=records[2:]), Delivery(records=records[:2])]
    batches = encode_batches(deliveries, log_append_time=False)
    found = [
        (offset, int.from_bytes(batch[12:16]))
        for batch in batches
        for offset, _ in read_by_kafka([batch])
    ]
    assert (found, len(batches)) == (places, 3)
