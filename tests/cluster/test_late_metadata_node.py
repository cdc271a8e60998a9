"""A new cluster forms whatever the order of its metadata nodes, and if one of them misses the first
election. Each starts as a container does: ``format --ignore-formatted``, then ``serve``."""

import os
import shutil
import signal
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
    wait_ready,
    wait_until_it_awaits,
)

pytestmark = pytest.mark.full

LATE, FIRST, SECOND = VOTERS = ("metadata-1", "metadata-2", "metadata-3")
BROKER = "broker-1"


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    with planned(tmp_path) as cluster:
        yield cluster


def elect_without_the_late_voter(cluster: LocalCluster) -> None:
    """It reports to the others in turn, and crashes before they have reported to each other."""
    begin(cluster, LATE, FIRST, BROKER)
    wait_until_it_awaits(cluster, FIRST, SECOND)
    os.kill(cluster.pid(FIRST), signal.SIGSTOP)
    begin(cluster, SECOND)
    wait_until_it_awaits(cluster, SECOND, FIRST)
    cluster.kill(LATE)
    os.kill(cluster.pid(FIRST), signal.SIGCONT)
    wait_ready(cluster, FIRST, SECOND, BROKER)
    create(cluster, "early")


def empty_folder(cluster: LocalCluster, name: str) -> None:
    shutil.rmtree(cluster.node(name).folder / "data")


def check_late_voter_counts(cluster: LocalCluster) -> None:
    begin(cluster, LATE)
    wait_ready(cluster, *VOTERS, BROKER)
    create(cluster, "later")
    cluster.kill(FIRST)
    create(cluster, "without-the-first")
    assert {"early", "later", "without-the-first"} <= topics(cluster)


def test_a_new_cluster_waits_for_its_last_voter_and_then_starts_by_itself(cluster: LocalCluster):
    begin(cluster, BROKER, FIRST, SECOND)
    for name in (FIRST, SECOND):
        wait_until_it_awaits(cluster, name, LATE)
    begin(cluster, LATE)
    wait_ready(cluster, *VOTERS, BROKER)
    create(cluster, "early")


def test_a_voter_that_missed_the_first_election_joins_and_counts(cluster: LocalCluster):
    elect_without_the_late_voter(cluster)
    check_late_voter_counts(cluster)

    # From now on an empty folder is a lost disk.
    cluster.restart(FIRST)
    wait_ready(cluster, FIRST)
    cluster.kill(LATE)
    empty_folder(cluster, LATE)
    refused = format_folder(cluster.node(LATE))
    assert refused.returncode == 1
    assert "already has a log" in refused.stderr
    assert "format --replace-lost-disk" in refused.stderr


def test_a_voter_that_never_took_part_is_formatted_again_while_all_others_run(
    cluster: LocalCluster,
):
    elect_without_the_late_voter(cluster)
    empty_folder(cluster, LATE)
    cluster.kill(SECOND)
    refused = format_folder(cluster.node(LATE))
    assert refused.returncode == 1
    assert "cannot join them now" in refused.stderr
    cluster.restart(SECOND)
    # A container that stops between the two steps begins with the first again.
    assert format_folder(cluster.node(LATE)).returncode == 0
    check_late_voter_counts(cluster)
