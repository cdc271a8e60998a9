"""A broker wipes a replica only when no erased record can reach it afterwards."""

import pytest

from millstream_protocol.v1.backup_metadata_pb2 import Erasure
from millstream_protocol.v1.broker_erasure_service_pb2 import CompareLogResponse
from millstream_server.erasure.passes import (
    PassProgress,
    current_progress,
    former_replicas,
    is_due,
    is_reconciled,
    remaining_replicas,
)
from millstream_server.storage.model.erased_offsets import ErasedOffsets, ErasedRun
from millstream_server.storage.model.log_key import LogKey
from tests.fakes.erasure_images import IMAGE, LOGS, OTHER

ERASED = ErasedOffsets([ErasedRun(50, 52, 1)])


@pytest.mark.parametrize(
    ("follower", "diverges", "expected"),
    [
        pytest.param(range(10, 100), False, True, id="equal"),
        pytest.param(range(10, 52), False, True, id="behind, but past the erased records"),
        pytest.param(range(10, 51), False, False, id="an erased record may be in flight"),
        pytest.param(range(9, 100), False, False, id="has records that the leader has trimmed"),
        pytest.param(range(10, 100), True, False, id="has a divergent tail"),
    ],
)
def test_a_follower_waits_until_it_has_only_scanned_records(follower, diverges, expected):
    leader = CompareLogResponse(start_offset=10, end_offset=100, diverges=diverges)
    assert is_reconciled(follower, leader, ERASED) == expected


@pytest.mark.parametrize(
    ("erasure", "expected"),
    [
        (Erasure(pass_number=1), True),
        (Erasure(pass_number=1, reported_node_ids=[1]), False),
        (Erasure(pass_number=2), False),
        (Erasure(pass_number=2, is_backup_clean=True), True),
        (Erasure(pass_number=2, is_backup_clean=True, are_replicas_clean=True), False),
    ],
)
def test_a_pass_is_due_once_and_later_passes_wait_for_the_backup(erasure, expected):
    assert is_due(erasure, IMAGE, 1) == expected


def test_a_pass_that_a_restart_may_have_interrupted_counts_as_having_found_records():
    first = current_progress(Erasure(pass_number=1), None)
    assert not first.found
    assert current_progress(Erasure(pass_number=1), first) is first
    first.found = True
    assert not current_progress(Erasure(pass_number=2), first).found
    assert current_progress(Erasure(pass_number=2), None).found


def test_a_replica_is_wiped_again_in_a_new_leader_epoch():
    erasure = Erasure(topic_ids=[LOGS, b"a deleted topic."])
    progress = PassProgress(1, found=False)
    key = LogKey(LOGS, 0)
    epoch = IMAGE.partition(*key).leader_epoch
    assert remaining_replicas(erasure, IMAGE, 3, progress) == []
    progress.wiped[key] = epoch - 1
    assert remaining_replicas(erasure, IMAGE, 1, progress) == [(IMAGE.topics[LOGS], key)]
    progress.wiped[key] = epoch
    assert remaining_replicas(erasure, IMAGE, 1, progress) == []


@pytest.mark.parametrize(
    ("node_id", "topic_id", "expected"),
    [(1, LOGS, False), (3, LOGS, True), (3, OTHER, False), (1, b"a deleted topic.", True)],
)
def test_a_pass_waits_for_logs_that_are_no_longer_assigned(node_id, topic_id, expected):
    topic_ids = [LOGS, b"a deleted topic."]
    assert bool(former_replicas(topic_ids, IMAGE, node_id, [LogKey(topic_id, 0)])) == expected
