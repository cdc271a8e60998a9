"""A data folder belongs to one node and is used by one process."""

import json
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest

from millstream_raft.joining.disk_recovery import RecoveryPoint
from millstream_raft.storage.directory import PeerLog, read_identity
from millstream_raft.storage.vote import VoteFile, VoteState
from millstream_server.node.config import NodeConfig
from millstream_server.node.config.sources import load_config
from millstream_server.node.files.data_folder import DataFolder, DataFolderError, FolderIdentity
from millstream_server.node.formatting.format import AlreadyFormattedError, format_folder
from millstream_server.node.quorum.joining import Admission
from millstream_server.runtime.system.production import SystemFiles
from tests.fakes.raft_cluster import stop_node


def config(folder: Path, **keys: object) -> NodeConfig:
    flags = {key.replace("_", "."): value for key, value in keys.items()}
    return load_config(None, {}, {"data.dir": str(folder), **flags}).config


def peers(*logs: PeerLog) -> object:
    async def inspect(voters: Mapping[int, str]) -> Sequence[PeerLog]:
        return [log for log in logs if log.node_id in voters]

    return inspect


async def nobody_joins(settings: NodeConfig, identity: FolderIdentity) -> RecoveryPoint:
    raise DataFolderError("it was a voter")


async def anybody_joins(settings: NodeConfig, identity: FolderIdentity) -> RecoveryPoint:
    return RecoveryPoint(leader_id=2, term=4, index=40)


async def format_it(
    settings: NodeConfig, *logs: PeerLog, admission: Admission = nobody_joins
) -> FolderIdentity:
    return await format_folder(settings, SystemFiles(), lambda: "new", peers(*logs), admission)


async def test_a_single_node_creates_a_cluster(tmp_path: Path) -> None:
    identity = await format_it(config(tmp_path))
    assert identity == FolderIdentity("new", 1)
    folder = DataFolder(str(tmp_path), SystemFiles())
    assert folder.read_identity() == identity
    assert read_identity(folder.metadata_path, SystemFiles()).cluster_id == "new"


async def test_formatting_twice_and_formatting_another_nodes_folder_are_different_errors(
    tmp_path: Path,
) -> None:
    await format_it(config(tmp_path))
    with pytest.raises(AlreadyFormattedError):
        await format_it(config(tmp_path))
    with pytest.raises(DataFolderError, match="belongs to node 1"):
        await format_it(config(tmp_path, node_id=2))
    with pytest.raises(DataFolderError, match="belongs to cluster new"):
        await format_it(config(tmp_path, cluster_id="other"))


def one_of_three(folder: Path) -> NodeConfig:
    voters = "1@127.0.0.1:1,2@127.0.0.1:2,3@127.0.0.1:3"
    keys = {"controller.quorum.voters": voters, "cluster.id": "c", "data.dir": str(folder)}
    return load_config(None, {}, keys).config


def vote_state(folder: Path) -> VoteState:
    path = DataFolder(str(folder), SystemFiles()).metadata_path
    votes = VoteFile(path, SystemFiles(), stop_node)
    return VoteState(votes.term, votes.voted_for, votes.non_voting_until, None, votes.unseen)


async def test_if_a_peer_has_a_log_only_a_node_that_may_join_gets_a_folder(tmp_path: Path) -> None:
    settings = one_of_three(tmp_path)
    with pytest.raises(DataFolderError, match="it was a voter"):
        await format_it(settings, PeerLog(2, "c", 40))
    assert DataFolder(str(tmp_path), SystemFiles()).read_identity() is None
    await format_it(settings, PeerLog(2, "c", 40), admission=anybody_joins)
    assert vote_state(tmp_path) == VoteState(4, 2, non_voting_until=40, unseen=frozenset((2, 3)))


async def test_if_no_peer_has_a_log_a_node_votes_immediately(tmp_path: Path) -> None:
    await format_it(one_of_three(tmp_path), PeerLog(2, "c", 1))
    assert vote_state(tmp_path) == VoteState(unseen=frozenset((2, 3)))


async def test_a_quorum_needs_a_cluster_id(tmp_path: Path) -> None:
    keys = {"controller.quorum.voters": "1@h:1,2@h:2,3@h:3", "data.dir": str(tmp_path)}
    with pytest.raises(DataFolderError, match=r"set cluster\.id"):
        await format_it(load_config(None, {}, keys).config)


def test_a_second_process_cannot_use_the_folder(tmp_path: Path) -> None:
    first = DataFolder(str(tmp_path), SystemFiles())
    first.lock()
    with pytest.raises(DataFolderError, match="another process"):
        DataFolder(str(tmp_path), SystemFiles()).lock()
    first.unlock()
    DataFolder(str(tmp_path), SystemFiles()).lock()


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (json.dumps({"format_version": 99, "cluster_id": "c", "node_id": 1}), "newer version"),
        ("rubbish", "corrupt"),
        ("{}", "corrupt"),
    ],
)
def test_unusable_identities_are_refused(tmp_path: Path, content: str, words: str) -> None:
    (tmp_path / "node.json").write_text(content)
    with pytest.raises(DataFolderError, match=words):
        DataFolder(str(tmp_path), SystemFiles()).read_identity()


@pytest.mark.parametrize(("history_id", "text"), [(0x1234ABCD, "1234abcd"), (0, "0")])
async def test_a_stored_history_is_added_to_the_identity_of_an_earlier_release(
    tmp_path: Path, history_id: int, text: str
) -> None:
    earlier = {"format_version": 1, "cluster_id": "c", "node_id": 1}
    path = tmp_path / "node.json"
    path.write_text(json.dumps(earlier))
    folder = DataFolder(str(tmp_path), SystemFiles())
    assert folder.read_identity() == FolderIdentity("c", 1, None)
    await folder.store_history(FolderIdentity("c", 1), history_id)
    assert json.loads(path.read_text()) == {**earlier, "history_id": text}
    assert folder.read_identity() == FolderIdentity("c", 1, history_id)
