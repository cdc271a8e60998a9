"""A round whose leaders keep changing writes manifests that survive an election."""

import pytest
from msgspec.structs import replace

from millstream_metadata.archive import ArchiveState
from millstream_server.backup.broker.rules.commits import PublishedPoint
from millstream_server.backup.broker.rules.drafts import RoundDrafts
from millstream_server.backup.rounds.round import CopyTask
from tests.fakes.archive_metadata import ArchiveMetadata
from tests.fakes.backup_points import LED, backup_to, key_of, point_of

KEY = key_of("logs")
COMMITTED = backup_to(1)
DRAFT = backup_to(5)
TASK = CopyTask(KEY, "logs", DRAFT, leader_id=1)


def in_epoch(epoch):
    image = ArchiveMetadata().create("logs").image
    topic = image.topic("logs")
    partition = replace(topic.partitions[0], leader_id=1, leader_epoch=epoch)
    topics = {KEY.topic_id: replace(topic, partitions=(partition,))}
    archive = ArchiveState(pointers={KEY: "a pointer"})
    return replace(image, topics=topics, archive=archive)


def new_round(follows_failover):
    previous = PublishedPoint(in_epoch(1), point_of({"logs": COMMITTED}))
    return RoundDrafts(previous, follows_failover=follows_failover)


def copy(drafts, epoch, has_failed=False):
    image = in_epoch(epoch)
    drafts.note_elections(image)
    task = drafts.prepared(image, TASK, LED)
    drafts.note_copy(image, task, has_failed=has_failed)
    return task.may_share, task.previous


def test_only_the_first_election_of_a_round_invalidates_a_manifest():
    drafts = new_round(follows_failover=False)
    assert copy(drafts, 1) == (True, COMMITTED)
    assert drafts.is_unpinned(in_epoch(2), KEY)
    assert copy(drafts, 2) == (False, COMMITTED)
    assert not drafts.is_unpinned(in_epoch(3), KEY)
    assert copy(drafts, 3) == (False, DRAFT)
    assert drafts.is_unpinned(replace(in_epoch(3), topics={}), KEY)


def test_an_unshared_copy_never_continues_a_manifest_that_shares_new_segments():
    drafts = new_round(follows_failover=True)
    drafts.note_copy(in_epoch(1), TASK, has_failed=False)
    assert copy(drafts, 1) == (False, COMMITTED)


def test_a_leader_whose_unshared_copy_failed_shares_again_and_must_stay_the_leader():
    drafts = new_round(follows_failover=True)
    copy(drafts, 1)
    assert copy(drafts, 1, has_failed=True) == (False, DRAFT)
    assert copy(drafts, 1) == (True, DRAFT)
    assert drafts.is_unpinned(in_epoch(2), KEY)


@pytest.mark.parametrize(("end_offset", "lost"), [(10**6, ()), (10, ("an object",))])
def test_large_backlogs_and_repairs_always_share(end_offset, lost):
    drafts = new_round(follows_failover=True)
    captured = replace(LED, end_offset=end_offset)
    assert drafts.prepared(in_epoch(1), replace(TASK, lost=lost), captured).may_share
