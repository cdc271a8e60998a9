"""All nodes restart, as after a power failure, and metadata nodes return with empty folders. Each
node starts as a container does: ``format --ignore-formatted``, and then ``serve``."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from millstream_server.local_cluster import LocalCluster
from tests.cluster.container_starts import (
    begin,
    create,
    format_folder,
    planned,
    topics,
    wait_logged,
    wait_ready,
    wait_until_it_awaits,
)
from tests.waiting import wait_until

INTACT, OUTDATED, EMPTIED = VOTERS = ("metadata-1", "metadata-2", "metadata-3")
BROKER = "broker-1"


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    """A stopped cluster, in which one voter has missed the topic "later"."""
    with planned(tmp_path) as cluster:
        begin(cluster, *VOTERS, BROKER)
        wait_ready(cluster, *VOTERS, BROKER)
        create(cluster, "early")
        cluster.kill(OUTDATED)
        create(cluster, "later")
        for name in (INTACT, EMPTIED, BROKER):
            cluster.kill(name)
        yield cluster


def format_empty(cluster: LocalCluster, name: str) -> None:
    """Replace a node's disk, and format it while no other voter responds."""
    data = cluster.node(name).folder / "data"
    data.rename(data.with_name("unmounted"))
    assert format_folder(cluster.node(name)).returncode == 0


def mount_again(cluster: LocalCluster, name: str) -> None:
    cluster.kill(name)
    data = cluster.node(name).folder / "data"
    shutil.rmtree(data)
    data.with_name("unmounted").rename(data)


def files_of(cluster: LocalCluster, name: str, pattern: str) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in cluster.node(name).folder.glob(pattern)}


def test_an_empty_voter_elects_no_outdated_one_and_needs_the_operators_confirmation(cluster):
    format_empty(cluster, EMPTIED)
    for name in (OUTDATED, EMPTIED):
        cluster.restart(name)
    wait_until(
        lambda: any(
            text in cluster.node(EMPTIED).log_path.read_text()
            for text in ("waits to be admitted", "--replace-lost-disk")
        ),
        "the empty voter has met the outdated one",
    )
    begin(cluster, INTACT, BROKER)
    wait_ready(cluster, INTACT, OUTDATED, BROKER)
    assert {"early", "later"} <= topics(cluster)
    wait_logged(cluster, EMPTIED, "--replace-lost-disk")
    wait_until(lambda: not cluster.is_running(EMPTIED), "the empty voter has stopped")

    replaced = format_folder(cluster.node(EMPTIED), "--replace-lost-disk")
    assert replaced.returncode == 0, replaced.stderr
    begin(cluster, EMPTIED)
    wait_ready(cluster, EMPTIED)
    cluster.kill(INTACT)
    create(cluster, "last")
    assert {"early", "later", "last"} <= topics(cluster)


def test_two_empty_voters_wait_for_the_third_and_continue_with_the_old_disks(cluster):
    for name in (OUTDATED, EMPTIED):
        format_empty(cluster, name)
    for name in (OUTDATED, EMPTIED, BROKER):
        cluster.restart(name)
    for name in (OUTDATED, EMPTIED):
        wait_until_it_awaits(cluster, name, INTACT)

    for name in (OUTDATED, EMPTIED):
        mount_again(cluster, name)
    for name in VOTERS:
        cluster.restart(name)
    wait_ready(cluster, *VOTERS, BROKER)
    assert {"early", "later"} <= topics(cluster)


@pytest.mark.full
def test_nodes_stop_at_the_history_of_all_empty_voters_and_continue_with_the_old_disks(cluster):
    kept = {INTACT: "data/metadata/journal", BROKER: "data/log/*/*.log"}
    before = {name: files_of(cluster, name, pattern).keys() for name, pattern in kept.items()}
    for name in VOTERS:
        format_empty(cluster, name)
    begin(cluster, *VOTERS)
    wait_ready(cluster, *VOTERS)
    mount_again(cluster, INTACT)
    for name, pattern in kept.items():
        cluster.restart(name)
        wait_logged(cluster, name, "have begun a new cluster with the same id")
        wait_until(lambda name=name: not cluster.is_running(name), f"{name} has stopped")
        assert files_of(cluster, name, pattern).keys() == before[name] != set()

    for name in (OUTDATED, EMPTIED):
        mount_again(cluster, name)
    begin(cluster, *VOTERS, BROKER)
    wait_ready(cluster, *VOTERS, BROKER)
    assert {"early", "later"} <= topics(cluster)
