"""The lost disk of a metadata node is replaced as in docs/operating/troubleshooting.md."""

import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest

from millstream import Admin, NewTopic
from millstream.v1 import metadata_service_pb2 as pb
from millstream.v1 import metadata_service_pb2_grpc as pb_grpc
from millstream_raft.directory_errors import DirectoryDamaged
from millstream_raft.storage.journal_format import decode_file
from millstream_raft.storage.vote import decode_vote
from millstream_server.local_cluster import LocalCluster, NodePlan
from millstream_server.local_cluster.process import child_environment
from millstream_server.local_cluster.readiness import is_ready
from tests.cluster.metadata_calls import LINEARIZABLE
from tests.cluster.quorum_faults import Quorum
from tests.waiting import wait_until

pytestmark = pytest.mark.full

PAGE = Path(__file__).parents[2] / "docs/operating/troubleshooting.md"
TIMEOUT_S = 60.0
ATTEMPTS = 5
NOTICED_S = 20.0


@pytest.fixture
def quorum(tmp_path: Path) -> Iterator[Quorum]:
    quorum = Quorum(tmp_path)
    quorum.start()
    try:
        yield quorum
    finally:
        quorum.stop()


def documented_command(node: NodePlan) -> list[str]:
    """The command from the documentation, adapted to this node."""
    commands = re.findall(
        r"^ *millstream (format --replace-lost-disk .*)$", PAGE.read_text(), re.MULTILINE
    )
    assert len(commands) == 1
    return [str(node.config_path) if word == "node.toml" else word for word in commands[0].split()]


def millstream(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "millstream_server.cli", *arguments],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        env=child_environment({}),
        check=False,
    )


def create(quorum: Quorum, *names: str) -> None:
    with Admin(bootstrap_servers=quorum.broker_address) as admin:
        admin.create_topics([NewTopic(name, partitions=2) for name in names])


def topics(node: NodePlan) -> set[str]:
    """The topics that a voter knows once it has every acknowledged change."""
    found: set[str] = set()
    request = pb.ListTopicsRequest(consistency=LINEARIZABLE)
    with grpc.insecure_channel(node.address) as channel:
        while True:
            page = pb_grpc.MetadataServiceStub(channel).ListTopics(request, timeout=TIMEOUT_S)
            found.update(topic.name for topic in page.topics)
            if not page.next_page_token:
                return found
            request.page_token = page.next_page_token


def lose_disk(quorum: Quorum, node: NodePlan) -> None:
    quorum.kill(node.name)
    shutil.rmtree(node.folder / "data")


def said(node: NodePlan) -> str:
    return node.log_path.read_text(errors="replace")


def ends(cluster: LocalCluster, node: NodePlan, timeout_s: float = TIMEOUT_S) -> bool:
    return cluster._processes[node.name].wait(timeout_s)


def test_replaced_disk_as_documented(quorum: Quorum) -> None:
    before = [f"before-{number}" for number in range(60)]
    create(quorum, *before)
    leader = quorum.cluster.node(quorum.leader())
    lost, other = [node for node in quorum.voters if node != leader]
    quorum.kill(lost.name)
    old_disk = (lost.folder / "data").rename(lost.folder / "old-disk")
    create(quorum, "meanwhile")

    # Neither a start nor an ordinary format turns the empty folder into a voter's folder.
    quorum.restart(lost.name)
    assert ends(quorum.cluster, lost)
    assert "format --replace-lost-disk" in said(lost)
    formatted = millstream("format", "--config", str(lost.config_path))
    assert formatted.returncode == 1
    assert "already has a log" in formatted.stderr
    assert "format --replace-lost-disk" in formatted.stderr

    # The replacement also fails while another voter is down, because only that voter may still have
    # the entries of the lost disk.
    quorum.kill(other.name)
    refused = millstream(*documented_command(lost))
    assert refused.returncode == 1
    assert f"metadata node {other.node_id} does not respond" in refused.stderr
    assert not (lost.folder / "data/metadata").exists()
    quorum.restart(other.name)
    wait_until(lambda: is_ready("127.0.0.1", other.admin_port), "the other one is back")

    done = millstream(*documented_command(lost))
    assert done.returncode == 0, done.stderr

    # The old disk is rejected from now on, even before the new one has been used.
    new_disk = (lost.folder / "data").rename(lost.folder / "new-disk")
    old_disk.rename(lost.folder / "data")
    quorum.restart(lost.name)
    assert ends(quorum.cluster, lost)
    assert f"this data folder of node {lost.node_id} is superseded" in said(lost)
    shutil.rmtree(lost.folder / "data")
    new_disk.rename(lost.folder / "data")

    quorum.restart(lost.name)
    quorum.wait_ready()
    assert "Raft voter does not vote until it has caught up" in said(lost)
    assert "Raft voter has caught up and resumes voting" in said(lost)

    # The node's vote and disk count again: it forms a quorum with any other voter.
    known = {*before, "meanwhile"}
    for gone, left in ((leader, other), (other, leader)):
        quorum.wait_caught_up()
        quorum.kill(gone.name)
        create(quorum, f"without-{gone.name}")
        known.add(f"without-{gone.name}")
        assert known <= topics(lost)
        assert known <= topics(left)
        quorum.restart(gone.name)
        quorum.wait_ready()


def cut_journal(node: NodePlan) -> bool:
    """Truncate the last two records of the journal. Returns False if the vote file's journal mark
    already covers them."""
    journal, vote = (node.folder / "data/metadata" / name for name in ("journal", "vote"))
    content = journal.read_bytes()
    for _ in range(2):
        content = content[: content.rindex(b"\xa7MSR")]
    try:
        mark = decode_vote(vote.read_bytes(), "vote").journal_mark
        whole = decode_file(content, "journal", mark)
    except DirectoryDamaged:
        return False
    journal.write_bytes(content)
    return len(whole.entries) > 2


def cut_follower(quorum: Quorum, attempt: int) -> NodePlan:
    """Return a stopped follower whose journal was truncated while it was down."""
    leader = quorum.leader()
    cut = next(node for node in quorum.voters if node.name != leader)
    create(quorum, *(f"before-{attempt}-{number}" for number in range(20)))
    quorum.kill(cut.name)
    while not cut_journal(cut):
        quorum.restart(cut.name)
        quorum.wait_ready()
        create(quorum, f"again-{len(topics(cut))}")
        quorum.kill(cut.name)
    return cut


def test_voter_whose_journal_was_cut_is_told_stops_and_heals(quorum: Quorum) -> None:
    # Only the leader that received the follower's acknowledgements can detect the loss. A leader
    # that was elected while the follower was down, as may happen on a busy machine, cannot.
    for attempt in range(ATTEMPTS):
        cut = cut_follower(quorum, attempt)
        quorum.restart(cut.name)
        if ends(quorum.cluster, cut, NOTICED_S):
            break
        quorum.wait_ready()
    else:
        pytest.fail("no leader noticed it")
    assert f"voter {cut.node_id} lost entries that it had acknowledged" in said(cut)
    quorum.restart(cut.name)
    quorum.wait_ready()
    assert "Raft voter has caught up and resumes voting" in said(cut)
    create(quorum, "after")
    assert "after" in topics(cut)


def test_two_lost_disks_are_not_replaced(quorum: Quorum) -> None:
    create(quorum, "before")
    one, two, _ = quorum.voters
    lose_disk(quorum, one)
    lose_disk(quorum, two)
    for lost in (one, two):
        refused = millstream(*documented_command(lost))
        assert refused.returncode == 1
        assert "cannot be replaced now" in refused.stderr
        assert not (lost.folder / "data/metadata").exists()


def test_running_voters_disk_is_not_replaced(quorum: Quorum) -> None:
    running = quorum.voters[0]
    refused = millstream(*documented_command(running))
    assert refused.returncode == 1
    assert "another process uses" in refused.stderr
    elsewhere = running.folder / "elsewhere"
    refused = millstream(*documented_command(running), "--data", str(elsewhere))
    assert refused.returncode == 1
    assert f"is connected to node {running.node_id}: stop node" in refused.stderr
