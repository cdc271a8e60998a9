"""An erasure is complete only when the replicas, the backup and the alerts lack its records."""

import pytest

from millstream_metadata.image import ERASURES_TOPIC
from millstream_protocol.v1.backup_metadata_pb2 import BackupDestination, Erasure, RestoreOrigin
from millstream_protocol.v1.broker_erasure_service_pb2 import DescribeErasingResponse
from millstream_server.cluster.erasures.follow_ups import (
    awaiting_follow_ups,
    follow_up_id,
    may_be_served,
)
from millstream_server.erasure.status import statuses_of
from tests.fakes.erasure_images import IMAGE, LOGS, with_erasures
from tests.fakes.metadata_images import add_topic, after, fence, topic_id

ID = bytes(16)
CLEAN = {"are_replicas_clean": True, "is_backup_clean": True}
IDLE = dict.fromkeys((1, 2, 3), DescribeErasingResponse())


def first(**fields):
    return Erasure(number=1, erasure_id=ID, topic_ids=[LOGS], **fields)


def follow_up(**fields):
    return Erasure(number=2, erasure_id=follow_up_id(ID), **fields)


def status_of(*erasures, brokers=IDLE, **state):
    (status,) = statuses_of(with_erasures(*erasures, **state), brokers)
    return status


def unfinished(status):
    return [broker.node_id for broker in status.unfinished_brokers]


@pytest.mark.parametrize("are_replicas_clean", [False, True])
@pytest.mark.parametrize("is_backup_clean", [False, True])
def test_both_the_replicas_and_the_backup_must_be_clean(are_replicas_clean, is_backup_clean):
    erasure = first(are_replicas_clean=are_replicas_clean, is_backup_clean=is_backup_clean)
    assert status_of(erasure).is_complete == (are_replicas_clean and is_backup_clean)
    assert status_of(erasure).waits_for_backup != is_backup_clean


def test_a_broker_that_is_down_is_named_with_its_replicas():
    status = status_of(first(reported_node_ids=[1, 3]), brokers=IDLE | {2: None})
    (broker,) = status.unfinished_brokers
    assert (broker.node_id, broker.replicas) == (2, ["logs-0"])
    assert "down" in broker.problem


def test_an_erasure_waits_for_the_broker_with_its_query_or_else_for_the_evaluator():
    erasure = first(has_alert_copies=True, **CLEAN)
    querying = IDLE | {1: DescribeErasingResponse(follow_ups=[1])}
    for brokers, expected in ((querying, [1]), (IDLE, [3]), (IDLE | {1: None}, [3])):
        status = status_of(erasure, brokers=brokers)
        assert unfinished(status) == expected
        assert not status.is_complete
        assert not status.missed_alerts
    assert not status_of(erasure, follow_up()).is_complete
    assert status_of(erasure, follow_up(**CLEAN)).is_complete


def test_alerts_are_missed_only_if_the_evaluator_has_no_note():
    brokers = IDLE | {3: DescribeErasingResponse(missed_follow_ups=[1])}
    status = status_of(first(has_alert_copies=True, **CLEAN), brokers=brokers)
    assert status.missed_alerts
    assert not status.is_complete


def test_a_separate_backup_is_listed_until_it_has_applied_the_follow_up_too():
    destinations = {"old": BackupDestination(erasure=1), "new": BackupDestination(erasure=2)}
    status = status_of(first(**CLEAN), follow_up(**CLEAN), destinations=destinations)
    assert status.separate_backups == ["old"]


def test_an_erasure_without_matches_does_not_wait_for_a_separate_backup():
    destinations = {"old": BackupDestination()}
    assert not status_of(first(**CLEAN), destinations=destinations).separate_backups


def test_a_follow_up_is_awaited_until_it_has_begun():
    erasure = first(has_alert_copies=True)
    assert awaiting_follow_ups(with_erasures(erasure)) == [erasure]
    assert awaiting_follow_ups(with_erasures(erasure, follow_up())) == []
    assert awaiting_follow_ups(with_erasures(first())) == []


def test_a_follow_up_waits_for_the_first_pass_of_the_running_brokers():
    erasure = first(pass_number=1, reported_node_ids=[1, 3])
    assert may_be_served(erasure, IMAGE)
    assert not may_be_served(erasure, after(IMAGE, fence(IMAGE, 2)))
    assert not may_be_served(first(pass_number=2), IMAGE)


@pytest.mark.parametrize("created_ms", [1, 9])
@pytest.mark.parametrize(("log_end_offset", "named"), [(7, ""), (8, "file:///old/a/1")])
def test_an_erasure_after_a_restore_names_the_backup_whatever_the_clocks_show(
    created_ms, log_end_offset, named
):
    origin = RestoreOrigin(url="file:///old", root="a/1", cut_ms=5)
    origin.ends.add(topic_id=topic_id(4), end_offsets=[7])
    image = with_erasures(
        first(created_ms=created_ms, log_end_offset=log_end_offset), origin=origin
    )
    image = after(image, add_topic(4, (1,), name=ERASURES_TOPIC, internal=True))
    (status,) = statuses_of(image, IDLE)
    assert (status.restored_backup, status.is_inherited) == (named, not named)
