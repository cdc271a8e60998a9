"""A lost disk is replaced only if that is safe and the new disk is empty."""

from collections.abc import Mapping
from os import listdir, rename
from pathlib import Path

import pytest
from msgspec.structs import replace

from millstream_raft.joining.disk_recovery import VoterReport
from millstream_raft.storage.directory import read_identity
from millstream_raft.storage.vote import VoteFile
from millstream_server.node.config import NodeConfig
from millstream_server.node.config.sources import load_config
from millstream_server.node.files.data_folder import DataFolder, DataFolderError, FolderIdentity
from millstream_server.node.formatting.format import AlreadyFormattedError
from millstream_server.node.formatting.replace_disk import replace_disk
from millstream_server.node.quorum.voter_reports import VoterReporter
from millstream_server.runtime.network.channels import Dial
from millstream_server.runtime.system.production import SystemFiles
from tests.fakes.raft_cluster import stop_node
from tests.waiting import LIMIT_S

GOOD = VoterReport("c", leader_id=1, term=5, commit_index=20, last_index=20, connected=frozenset())


def config(folder: Path, **keys: object) -> NodeConfig:
    flags: dict[str, object] = {
        "data.dir": str(folder),
        "node.id": 3,
        "process.roles": "metadata",
        "cluster.id": "c",
        "controller.quorum.voters": "1@h:1,2@h:2,3@h:3",
    }
    flags |= {key.replace("_", "."): value for key, value in keys.items()}
    return load_config(None, {}, flags).config


def voters(*rounds: Mapping[int, VoterReport]) -> VoterReporter:
    """Voters that return these reports in order, and then repeat the last one."""
    left = list(rounds)

    async def report(asked: Mapping[int, str], dial: Dial) -> Mapping[int, VoterReport]:
        assert asked == {1: "h:1", 2: "h:2"}
        return left.pop(0) if len(left) > 1 else left[0]

    return report


async def committed(asked: Mapping[int, str], dial: Dial) -> bool:
    return True


async def never_committed(asked: Mapping[int, str], dial: Dial) -> bool:
    return False


async def superseded(node_id: int, asked: Mapping[int, str], dial: Dial) -> bool:
    assert (node_id, asked) == (3, {1: "h:1", 2: "h:2"})
    return True


async def never_superseded(node_id: int, asked: Mapping[int, str], dial: Dial) -> bool:
    return False


async def replace_it(
    settings: NodeConfig, *rounds: Mapping[int, VoterReport], retry_s: float = LIMIT_S
) -> FolderIdentity:
    given = rounds or ({1: GOOD, 2: GOOD},)
    return await replace_disk(
        settings, SystemFiles(), voters(*given), committed, superseded, retry_s=retry_s
    )


async def test_a_node_with_a_new_disk_does_not_vote_at_first(tmp_path: Path) -> None:
    assert await replace_it(config(tmp_path)) == FolderIdentity("c", 3)
    metadata = DataFolder(str(tmp_path), SystemFiles()).metadata_path
    assert read_identity(metadata, SystemFiles()).voter_ids == {1, 2, 3}
    promises = VoteFile(metadata, SystemFiles(), stop_node)
    assert (promises.term, promises.voted_for, promises.non_voting_until) == (5, 1, 20)


async def test_waits_for_voters_that_are_about_to_agree(tmp_path: Path) -> None:
    await replace_it(config(tmp_path), {1: GOOD}, {1: GOOD, 2: GOOD})


async def test_a_node_without_a_cluster_id_takes_that_of_the_other_voters(tmp_path: Path) -> None:
    identity = await replace_it(config(tmp_path, cluster_id=""), {}, {1: GOOD, 2: GOOD})
    assert identity == FolderIdentity("c", 3)


async def test_a_node_without_a_cluster_id_rejects_voters_of_two_clusters(tmp_path: Path) -> None:
    reports = {1: GOOD, 2: replace(GOOD, cluster_id="other")}
    with pytest.raises(DataFolderError, match=r"node 2 .*cluster"):
        await replace_it(config(tmp_path, cluster_id=""), reports, retry_s=0)


async def test_needs_a_leader_that_commits(tmp_path: Path) -> None:
    agreed = voters({1: GOOD, 2: GOOD})
    with pytest.raises(DataFolderError, match="the metadata nodes have no leader with a majority"):
        await replace_disk(
            config(tmp_path), SystemFiles(), agreed, never_committed, superseded, retry_s=0.3
        )


async def test_no_folder_is_formatted_unless_the_old_one_is_superseded(tmp_path: Path) -> None:
    agreed = voters({1: GOOD, 2: GOOD})
    with pytest.raises(DataFolderError, match="did not store that the old disk is superseded"):
        await replace_disk(config(tmp_path), SystemFiles(), agreed, committed, never_superseded)
    assert not (tmp_path / "metadata").exists()


async def test_refusal_changes_nothing(tmp_path: Path) -> None:
    with pytest.raises(DataFolderError, match="cannot be replaced now: metadata node 2 does not"):
        await replace_it(config(tmp_path), {1: GOOD}, retry_s=0.3)
    folder = DataFolder(str(tmp_path), SystemFiles())
    assert folder.read_identity() is None
    assert not SystemFiles().exists(folder.metadata_path)


async def test_folder_with_data_is_not_replaced(tmp_path: Path) -> None:
    await replace_it(config(tmp_path))
    with pytest.raises(AlreadyFormattedError, match="move it away"):
        await replace_it(config(tmp_path))


async def test_metadata_alone_can_be_replaced(tmp_path: Path) -> None:
    await replace_it(config(tmp_path))
    rename(tmp_path / "metadata", tmp_path / "damaged")
    assert await replace_it(config(tmp_path, cluster_id="")) == FolderIdentity("c", 3)
    assert listdir(tmp_path / "metadata")


async def test_folder_of_another_node_is_refused(tmp_path: Path) -> None:
    await replace_it(config(tmp_path))
    with pytest.raises(DataFolderError, match="belongs to node 3"):
        await replace_it(config(tmp_path, node_id=2))


async def test_leftovers_of_a_log_are_refused(tmp_path: Path) -> None:
    await replace_it(config(tmp_path))
    metadata = tmp_path / "metadata"
    (metadata / "identity").unlink()
    (metadata / "snapshot").write_bytes(b"old")
    with pytest.raises(DataFolderError, match="has a snapshot"):
        await replace_it(config(tmp_path))


@pytest.mark.parametrize(
    ("keys", "reason"),
    [
        ({"process_roles": "broker"}, "only a metadata node"),
        ({"controller_quorum_voters": "3@h:3"}, "must name this node and at least one other node"),
    ],
)
async def test_a_replacement_that_makes_no_sense_is_refused(
    tmp_path: Path, keys: dict[str, object], reason: str
) -> None:
    with pytest.raises(DataFolderError, match=reason):
        await replace_it(config(tmp_path, **keys))
