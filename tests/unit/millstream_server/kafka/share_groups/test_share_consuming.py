"""ShareFetch and ShareAcknowledge: records, outcomes and share sessions."""

import uuid
from collections import Counter
from datetime import timedelta

import pytest
from kio.schema.errors import ErrorCode

from tests.fakes.kafka_batches import NOW_MS, Sent, kafka_batch, kafka_batches_in, read_by_kafka
from tests.fakes.kafka_partitions import Requests, results
from tests.fakes.kafka_share import (
    ACCEPT,
    CLOSING,
    GAP,
    RECORD_LIMIT,
    REJECT,
    RELEASE,
    RENEW,
    acquired,
    configure,
    only_partition,
)

_NO_FETCH = {"max_records": 0, "max_bytes": 0}


@pytest.mark.parametrize("version", [1, 2])
def test_records_arrive_unchanged_with_the_lock_duration(member, send, version):
    records = [
        Sent(b"value", b"key", NOW_MS + 5, (("name", b"a"), ("name", None))),
        Sent(None, b"", NOW_MS - 5),
        Sent(b"", None),
    ]
    send(records)
    response = member.fetch(wait_ms=20_000, version=version)
    assert response.acquisition_lock_timeout == timedelta(seconds=30)
    assert acquired(only_partition(response)) == [(0, 2, 1)]
    assert read_by_kafka([only_partition(response).records]) == list(enumerate(records))
    assert not member.acknowledge((0, 2, ACCEPT), version=version)


def test_a_topic_with_log_append_time_delivers_that_time(admin, name, member, send):
    config = {"name": "message.timestamp.type", "value": "LogAppendTime"}
    resource = {"resource_type": 2, "resource_name": name, "configs": [config]}
    admin.ask("incremental_alter_configs", resources=[resource])
    send([Sent(time_ms=5)])
    ((record,),) = kafka_batches_in([member.take().records])
    assert record.timestamp_type == 1
    assert record.timestamp > NOW_MS


def test_only_released_records_return_and_without_their_neighbours(member, send):
    send(5)
    member.take()
    assert not member.acknowledge((0, 3, ACCEPT, RELEASE, REJECT, RELEASE), (4, 4, GAP))
    again = member.take()
    assert acquired(again) == [(1, 1, 2), (3, 3, 2)]
    assert [offset for offset, _ in read_by_kafka([again.records])] == [1, 3]


def test_a_fetch_stores_its_acknowledgements_before_it_locks_records(member, send):
    send(2)
    member.take()
    found = only_partition(member.fetch((0, 1, RELEASE, ACCEPT), wait_ms=20_000))
    assert (found.acknowledge_error_code, acquired(found)) == (0, [(0, 0, 2)])


def test_only_the_default_acquire_mode_exceeds_the_limit_and_only_for_a_small_batch(member, send):
    send(10)
    send(500)
    assert acquired(member.take(max_records=2, share_acquire_mode=RECORD_LIMIT)) == [(0, 1, 1)]
    assert acquired(member.take(max_records=2)) == [(2, 9, 1)]
    assert acquired(member.take(max_records=2)) == [(10, 11, 1)]


def test_a_member_cannot_acknowledge_the_records_of_another(member, new_member, send):
    send(1)
    member.take()
    other = new_member()
    other.fetch()
    assert other.acknowledge((0, 0, ACCEPT)) == ErrorCode.invalid_record_state
    assert not member.acknowledge((0, 0, RELEASE))


def test_a_finished_record_can_be_accepted_again_but_not_renewed(member, send):
    send(1)
    member.take()
    assert not member.acknowledge((0, 0, RENEW), is_renew_ack=True)
    renewed = member.fetch((0, 0, RENEW), is_renew_ack=True, **_NO_FETCH)
    assert not only_partition(renewed).acknowledge_error_code
    assert not member.acknowledge((0, 0, ACCEPT))
    assert not member.acknowledge((0, 0, ACCEPT))
    assert member.acknowledge((0, 0, RENEW), is_renew_ack=True) == ErrorCode.invalid_record_state


def test_a_group_can_forbid_renewals(admin, name, member, send):
    configure(admin, name, renew_acknowledge_enable="false")
    send(1)
    member.take()
    assert member.acknowledge((0, 0, RENEW), is_renew_ack=True) == ErrorCode.invalid_request


@pytest.mark.parametrize(
    "invalid",
    [
        (1, (1 << 63) - 1, ACCEPT),
        (2, 1, ACCEPT),
        (0, 1, ACCEPT),
        (1, 3, ACCEPT, ACCEPT),
        (1, 1),
        (1, 1, 5),
        (1, 1, -1),
        (1, 1, RENEW),
    ],
)
def test_an_invalid_batch_changes_nothing_in_its_partition(member, send, invalid):
    send(1)
    member.take()
    assert member.acknowledge((0, 0, ACCEPT), invalid) == ErrorCode.invalid_request
    assert not member.acknowledge((0, 0, RELEASE))


def test_requests_need_a_session_and_its_next_epoch(member):
    assert member.fetch(share_session_epoch=1).error_code == ErrorCode.share_session_not_found
    assert member.acknowledge(share_session_epoch=CLOSING) == ErrorCode.share_session_not_found
    assert member.fetch((0, 0, ACCEPT)).error_code == ErrorCode.invalid_request
    assert not member.fetch().error_code
    assert member.fetch(share_session_epoch=2).error_code == ErrorCode.invalid_share_session_epoch
    assert member.acknowledge(share_session_epoch=0) == ErrorCode.invalid_share_session_epoch
    assert member.fetch(is_renew_ack=True).error_code == ErrorCode.invalid_request
    assert not member.acknowledge()


def test_a_session_remembers_its_partitions_until_they_are_forgotten(member, new_member, send):
    member.fetch()
    send(1)
    assert acquired(member.take(topics=())) == [(0, 0, 1)]
    send(1)
    forgotten = [{"topic_id": member.topic_id, "partitions": (0,)}]
    assert member.fetch(topics=(), forgotten_topics_data=forgotten, wait_ms=20_000).responses == ()
    assert acquired(new_member().take()) == [(1, 1, 1)]


def test_unknown_partitions_fail_without_the_others(member, send):
    send(1)
    topics = [
        {"topic_id": uuid.uuid4(), "partitions": [{"partition_index": 0}]},
        {"topic_id": member.topic_id, "partitions": [{"partition_index": n} for n in (-1, 1, 0)]},
    ]
    response = member.fetch(topics=topics, wait_ms=20_000)
    found = [one for topic in response.responses for one in topic.partitions]
    missing = ErrorCode.unknown_topic_or_partition
    assert [one.error_code for one in found] == [ErrorCode.unknown_topic_id, missing, missing, 0]
    assert acquired(found[-1]) == [(0, 0, 1)]


def test_a_member_that_has_left_keeps_its_locks_until_it_closes_its_session(
    admin, name, member, new_member, send
):
    configure(admin, name, record_lock_duration_ms=3_600_000)
    send(2)
    member.take()
    assert not member.heartbeat(-1).error_code
    assert not member.acknowledge((0, 0, ACCEPT), share_session_epoch=CLOSING)
    assert acquired(new_member().take()) == [(1, 1, 2)]


def test_a_lost_connection_releases_its_records_and_repeated_losses_isolate_them(
    admin, name, new_member, send
):
    configure(admin, name, record_lock_duration_ms=3_600_000)
    send(2)
    for count in (1, 2):
        with new_member() as member:
            assert acquired(member.take()) == [(0, 1, count)]
    assert acquired(new_member().take()) == [(0, 0, 3)]


def test_a_session_that_is_opened_again_keeps_its_locks(member, new_member, send):
    send(1)
    member.take()
    reconnected = new_member()
    reconnected.ids = member.ids
    reconnected.fetch()
    member.close()
    assert not reconnected.acknowledge((0, 0, RENEW), is_renew_ack=True)


@pytest.mark.parametrize("limit", [{"max_bytes": 1}, {"max_records": 1}])
def test_full_responses_serve_every_partition(admin, name, member, limit):
    admin.ask("create_partitions", topics=[{"name": name, "count": 3, "assignments": None}])
    requests = Requests(name, member.topic_id.bytes)
    for _ in range(20):
        written = results(admin.call(requests.produce(*[kafka_batch([Sent()])] * 3)))
        assert not any(partition.error_code for partition in written)
    partitions = [{"partition_index": number} for number in range(3)]
    topics = [{"topic_id": member.topic_id, "partitions": partitions}]
    served = Counter()
    while len(served) < 3:
        response = member.fetch(wait_ms=20_000, topics=topics, **limit)
        served.update(one.partition_index for one in results(response) if one.acquired_records)
    assert max(served.values()) < 20
