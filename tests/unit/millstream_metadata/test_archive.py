"""Only the current leader can advance a partition's archive pointer."""

import pytest

from millstream_metadata.archive import ArchiveState, DeletedTopic
from millstream_metadata.delta import delta_between
from millstream_protocol.errors import ServiceError
from tests.fakes import metadata_images as images
from tests.fakes.archive_metadata import ArchiveMetadata, commit_of
from tests.fakes.metadata_requests import NEW_TOPIC_ID

SECOND = commit_of(2, "head-1")
SECOND_COMMAND = images.command(commit_archive_pointers={"node_id": 1, "commits": [SECOND]})


@pytest.fixture
def metadata():
    metadata = ArchiveMetadata().bind().create()
    assert metadata.commit(commit_of(oldest_ms=0)) == [""]
    return metadata


def test_the_first_binding_wins(metadata):
    before = metadata.image
    assert metadata.bind("b2").image is before
    assert images.apply(before, images.command(bind_archive={"archive_id": "b2"})).image is before


def test_a_replaced_archive_loses_its_pointers_and_rejects_late_commits(metadata):
    for archive_id in ("b2", "c3"):
        metadata.execute(bind_archive={"archive_id": archive_id, "replaced_id": "a1"})
        assert metadata.image.archive == ArchiveState("b2")
    assert metadata.commit({**commit_of(), "archive_id": "a1"}) == ["VERSION_CONFLICT"]
    assert metadata.commit({**commit_of(), "archive_id": "b2"}) == [""]


def test_a_cluster_with_older_nodes_cannot_be_bound():
    image = ArchiveMetadata(version=7).image
    applied = images.apply(image, images.command(bind_archive={"archive_id": "a1"}))
    assert applied.result.reason == "UNSUPPORTED"


def test_a_commit_changes_nothing_that_clients_watch(metadata):
    applied = images.apply(metadata.image, SECOND_COMMAND)
    for delta in (applied.delta, delta_between(metadata.image, applied.image)):
        assert delta.empty
        assert delta.changed_pointers == {(NEW_TOPIC_ID, 0)}


@pytest.mark.parametrize(
    ("commit", "reason"),
    [
        (commit_of(1, head="rival"), "VERSION_CONFLICT"),
        (commit_of(2, "rival", resumes=True), "VERSION_CONFLICT"),
        (commit_of(3, "head-1"), "INVALID_REQUEST"),
        (commit_of(2, "head-1", end_offset=9), "INVALID_REQUEST"),
        (commit_of(1, "head-1", resumes=True, head="rival"), "INVALID_REQUEST"),
        (commit_of(2, "head-1", leader_epoch=1), "NOT_LEADER"),
        (commit_of(partition=2), "UNKNOWN_PARTITION"),
        (commit_of(topic_id=bytes(16)), "UNKNOWN_TOPIC"),
    ],
)
def test_a_rejected_pointer_does_not_affect_its_batch(metadata, commit, reason):
    assert metadata.commit(commit, commit_of(partition=1)) == [reason, ""]
    assert [pointer.head for pointer in metadata.image.archive.pointers.values()] == ["head-1"] * 2


def test_a_partition_may_appear_only_once_in_a_batch(metadata):
    with pytest.raises(ServiceError, match="only once"):
        metadata.commit(SECOND, commit_of(2, "head-1", head="rival"))


def test_an_operator_can_resume_at_a_lower_offset(metadata):
    assert metadata.commit(commit_of(9, "head-1", resumes=True, end_offset=5)) == [""]


def test_a_deposed_leader_can_retry_its_commit_but_not_add_another(metadata):
    fenced = metadata.image = images.after(metadata.image, images.fence(metadata.image, 1))
    assert metadata.commit(commit_of()) == [""]
    assert metadata.commit(SECOND) == ["NOT_LEADER"]
    assert metadata.image is fenced
    assert images.apply(fenced, SECOND_COMMAND).result.reason == "VERSION_CONFLICT"
    assert metadata.commit(commit_of(2, "head-1", leader_epoch=1), node_id=2) == [""]


def test_a_tombstone_replaces_the_pointers_until_it_is_forgotten(metadata):
    metadata.execute(delete_topic={"topic_id": NEW_TOPIC_ID})
    tombstones = {NEW_TOPIC_ID: DeletedTopic("logs", ("head-1", ""))}
    assert metadata.image.archive == ArchiveState("a1", {}, tombstones)
    for _ in range(2):
        metadata.execute(forget_deleted_topics={"topic_ids": [NEW_TOPIC_ID]})
        assert metadata.image.archive == ArchiveState("a1")


@pytest.mark.parametrize("name", ["logs", "orders"])
def test_only_a_topic_that_was_ever_tiered_leaves_a_tombstone(name):
    metadata = ArchiveMetadata().bind().create(name)
    metadata.alter({"remote.storage.enable": "false"})
    metadata.execute(delete_topic={"topic_id": NEW_TOPIC_ID})
    assert bool(metadata.image.archive.deleted_topics) == (name == "logs")
