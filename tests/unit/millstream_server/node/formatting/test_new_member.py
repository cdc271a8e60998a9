"""``format --join`` prepares a folder for the running quorum, or explains why it cannot."""

import pytest
from msgspec.structs import replace

from millstream_raft.joining.disk_recovery import VoterReport
from millstream_raft.membership.members import Membership
from millstream_raft.storage.directory import RaftIdentity, read_identity
from millstream_raft.storage.vote import VoteFile
from millstream_server.node.config.sources import load_config
from millstream_server.node.files.data_folder import DataFolder, DataFolderError, FolderIdentity
from millstream_server.node.formatting.format import AlreadyFormattedError, format_folder
from millstream_server.node.formatting.new_member import format_new_member
from millstream_server.runtime.system.production import SystemFiles
from tests.fakes.raft_cluster import stop_node

MEMBERS = Membership(30, {2: "b:1", 3: "c:1"})
LEADER = VoterReport(
    "c", 3, 5, 40, 41, frozenset(), membership=MEMBERS, initial_voter_ids=frozenset({1})
)
# Only node 2 is configured, and it does not lead.
RUNNING = {"b:1": LEADER, "c:1": LEADER}


def config(folder, **keys):
    flags = {"data.dir": str(folder), "node.id": 4, "controller.quorum.voters": "1@a:1,2@b:1"}
    return load_config(None, {}, flags | {k.replace("_", "."): v for k, v in keys.items()}).config


async def join(settings, running=RUNNING, commits=True):
    async def report(asked, dial):
        return {one: running[address] for one, address in asked.items() if address in running}

    async def commit(asked, dial):
        return commits and "c:1" in asked.values()

    return await format_new_member(settings, SystemFiles(), report, commit, retry_s=0)


async def test_the_folder_gets_the_cluster_id_and_the_members_and_does_not_vote_at_first(tmp_path):
    assert await join(config(tmp_path)) == FolderIdentity("c", 4)
    metadata = str(tmp_path / "metadata")
    assert read_identity(metadata, SystemFiles()) == RaftIdentity("c", 4, frozenset({1}), MEMBERS)
    votes = VoteFile(metadata, SystemFiles(), stop_node)
    assert (votes.term, votes.voted_for, votes.non_voting_until) == (5, 3, 40)
    with pytest.raises(AlreadyFormattedError):
        await join(config(tmp_path))


async def test_the_folder_of_a_broker_can_join_only_its_own_cluster(tmp_path):
    folder = DataFolder(str(tmp_path), SystemFiles())
    folder.write_identity(FolderIdentity("other", 4))
    with pytest.raises(DataFolderError, match="belong to cluster c, not to cluster other"):
        await join(config(tmp_path))
    folder.write_identity(FolderIdentity("c", 4))
    await join(config(tmp_path))


@pytest.mark.parametrize(
    ("keys", "arguments", "message"),
    [
        ({"process_roles": "broker"}, {}, "only a metadata node"),
        ({"controller_quorum_voters": "4@d:1"}, {}, "at least one voter"),
        ({"cluster_id": "other"}, {}, "not to cluster other"),
        ({}, {"running": {}}, "no metadata node responds at a:1, b:1"),
        ({}, {"running": {"b:1": LEADER}}, "no leader"),
        ({}, {"commits": False}, "no leader with a majority"),
        ({}, {"running": {"b:1": replace(LEADER, leader_id=2, membership=None)}}, "upgrade"),
        ({}, {"running": {**RUNNING, "c:1": replace(LEADER, commit_index=29)}}, "are changing"),
        ({"node_id": 2, "controller_quorum_voters": "3@c:1"}, {}, "already a member"),
        ({"node_id": 2}, {}, "node 2 is already running at b:1"),
    ],
)
async def test_nothing_is_written_if_the_node_cannot_join(tmp_path, keys, arguments, message):
    with pytest.raises(DataFolderError, match=message):
        await join(config(tmp_path, **keys), **arguments)
    assert not (tmp_path / "node.json").exists()
    assert not (tmp_path / "metadata").exists()


async def test_a_plain_format_of_a_node_that_is_not_a_configured_voter_suggests_joining(tmp_path):
    with pytest.raises(DataFolderError, match=r"not in controller\.quorum\.voters.*--join"):
        await format_folder(config(tmp_path, cluster_id="c"), SystemFiles(), str, None)
