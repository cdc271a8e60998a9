"""Which data folders may start as voters, and which are rejected."""

import pytest

from millstream_raft.directory_errors import (
    AlreadyFormatted,
    DirectoryDamaged,
    ForeignDirectory,
    NewerFormat,
    NotFormatted,
    PeerHasLog,
)
from millstream_raft.joining.disk_recovery import RecoveryPoint
from millstream_raft.membership.members import Membership
from millstream_raft.raft_messages import LogEntry
from millstream_raft.storage.directory import (
    PeerLog,
    RaftIdentity,
    check_directory,
    format_node,
    format_non_voting,
    is_formatted,
    read_identity,
)
from millstream_raft.storage.journal import Journal
from millstream_raft.storage.vote import VoteFile
from tests.fakes.crash_files import Crash, CrashFiles
from tests.fakes.raft_cluster import stop_node

IDENTITY = RaftIdentity("cluster", 1, frozenset((1, 2, 3)))


def formatted() -> CrashFiles:
    files = CrashFiles()
    format_node("/raft", "cluster", 1, (1, 2, 3), files)
    return files


def test_formatted_folder_belongs_to_its_node():
    files = formatted().after_power_loss()
    assert is_formatted("/raft", files)
    assert read_identity("/raft", files) == IDENTITY
    check_directory("/raft", "cluster", 1, files)


def test_empty_folder_is_refused():
    files = CrashFiles()
    files.make_directory("/raft")
    with pytest.raises(NotFormatted, match="replace-lost-disk"):
        check_directory("/raft", "cluster", 1, files)


@pytest.mark.parametrize(
    ("expected", "message"),
    [
        (("other", 1), "belongs to cluster cluster"),
        (("cluster", 2), "belongs to node 1"),
    ],
)
def test_foreign_folder_is_refused(expected, message):
    with pytest.raises(ForeignDirectory, match=message):
        check_directory("/raft", *expected, formatted())


def test_newer_folder_is_refused():
    files = formatted()
    content = bytearray(files.content("/raft/identity"))
    content[8] = 9
    files.change("/raft/identity", bytes(content))
    with pytest.raises(NewerFormat, match="format 9"):
        check_directory("/raft", "cluster", 1, files)


def test_damaged_identity_is_refused():
    files = formatted()
    files.change("/raft/identity", files.content("/raft/identity")[:-1])
    with pytest.raises(DirectoryDamaged, match=r"/raft/identity has .* must not join the quorum"):
        check_directory("/raft", "cluster", 1, files)


def test_used_folder_is_not_formatted_again():
    with pytest.raises(AlreadyFormatted):
        format_node("/raft", "cluster", 1, (1, 2, 3), formatted())


def test_log_without_identity_is_not_formatted():
    files = formatted()
    journal = Journal("/raft", files, stop_node)
    journal.append(LogEntry(b"\0", 2, 1))
    journal.close()
    files.remove("/raft/identity")
    with pytest.raises(AlreadyFormatted, match="identity file is missing"):
        format_node("/raft", "cluster", 1, (1, 2, 3), files)


def test_peer_with_a_log_forbids_formatting():
    files = CrashFiles()
    with pytest.raises(PeerHasLog, match="node 2 already has a log"):
        format_node("/raft", "cluster", 1, (1, 2), files, [PeerLog(2, "cluster", 5)])
    assert not is_formatted("/raft", files)


def test_peer_with_an_empty_log_does_not():
    format_node("/raft", "cluster", 1, (1, 2), CrashFiles(), [PeerLog(2, "cluster", 1)])


@pytest.mark.parametrize(
    ("cluster_id", "node_id", "voters"), [("", 1, (1,)), ("c", 4, (1, 2)), ("c", 0, (0, 1))]
)
def test_invalid_identity_is_refused(cluster_id, node_id, voters):
    with pytest.raises(ValueError, match=r"."):
        format_node("/raft", cluster_id, node_id, voters, CrashFiles())


def test_crash_at_every_operation_leaves_a_folder_that_can_be_formatted():
    for crash_at in range(len(formatted().operations)):
        files = CrashFiles()
        files.crash_at = crash_at
        with pytest.raises(Crash):
            format_node("/raft", "cluster", 1, (1, 2, 3), files)
        for found in (files.after_power_loss(), files.after_kill()):
            if not is_formatted("/raft", found):
                format_node("/raft", "cluster", 1, (1, 2, 3), found)
            check_directory("/raft", "cluster", 1, found)
            assert Journal("/raft", found, stop_node).last_index == 1


def formatted_to_join(membership: Membership) -> CrashFiles:
    files, point = CrashFiles(), RecoveryPoint(2, 7, 20, membership=membership)
    format_non_voting("/raft", "cluster", 5, (1,), files, point)
    return files.after_power_loss()


def test_folder_of_a_joining_node_has_the_membership_and_is_non_voting():
    membership = Membership(10, {1: "a:1", 2: "b:1"}, {3: "c:1"})
    files = formatted_to_join(membership)
    assert read_identity("/raft", files) == RaftIdentity("cluster", 5, frozenset({1}), membership)
    votes = VoteFile("/raft", files, stop_node)
    assert (votes.term, votes.voted_for, votes.non_voting_until) == (7, 2, 20)


def test_identity_with_an_invalid_membership_is_corrupt():
    with pytest.raises(DirectoryDamaged, match="cannot be parsed"):
        read_identity("/raft", formatted_to_join(Membership(10, {})))
