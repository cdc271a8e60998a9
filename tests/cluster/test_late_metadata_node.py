"""A new cluster forms whatever the order of its metadata nodes and the pauses between them. Each
starts as a container does: ``format --ignore-formatted``, then ``serve``."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from millstream_server.local_cluster import LocalCluster
from tests.cluster.container_starts import begin, create, format_folder, planned, topics, wait_ready

pytestmark = pytest.mark.full


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    with planned(tmp_path) as cluster:
        yield cluster


@pytest.mark.parametrize("late", ["metadata-1", "metadata-3"])
def test_one_that_comes_when_the_others_have_written_joins_and_counts(
    cluster: LocalCluster, late: str
) -> None:
    first, second = [name for name in ("metadata-1", "metadata-2", "metadata-3") if name != late]
    begin(cluster, first, second, "broker-1")
    wait_ready(cluster, first, second, "broker-1")
    create(cluster, "early")

    # A container that ends between the two steps begins with the first again.
    assert format_folder(cluster.node(late)).returncode == 0
    begin(cluster, late)
    wait_ready(cluster, late)
    create(cluster, "later")

    cluster.kill(first)
    create(cluster, "without-the-first")
    assert {"early", "later", "without-the-first"} <= topics(cluster)

    # From now on an empty folder is a lost disk.
    cluster.restart(first)
    wait_ready(cluster, first)
    cluster.kill(late)
    shutil.rmtree(cluster.node(late).folder / "data")
    refused = format_folder(cluster.node(late))
    assert refused.returncode == 1
    assert "already has a log" in refused.stderr
    assert "format --replace-lost-disk" in refused.stderr


def test_one_that_was_formatted_first_and_starts_last_votes(cluster: LocalCluster) -> None:
    assert format_folder(cluster.node("metadata-1")).returncode == 0
    begin(cluster, "broker-1", "metadata-3", "metadata-2")
    wait_ready(cluster, "metadata-2", "metadata-3", "broker-1")
    create(cluster, "early")
    begin(cluster, "metadata-1")
    wait_ready(cluster, "metadata-1")
    cluster.kill("metadata-3")
    create(cluster, "later")
    assert {"early", "later"} <= topics(cluster)


def test_one_waits_for_another_that_restarts(cluster: LocalCluster) -> None:
    begin(cluster, "metadata-1", "metadata-2", "broker-1")
    wait_ready(cluster, "metadata-1", "metadata-2", "broker-1")
    create(cluster, "early")
    cluster.kill("metadata-2")
    late = cluster.node("metadata-3")
    refused = format_folder(late)
    assert refused.returncode == 1
    assert "cannot join them now" in refused.stderr
    cluster.restart("metadata-2")
    begin(cluster, "metadata-3")
    wait_ready(cluster, "metadata-1", "metadata-2", "metadata-3")
    create(cluster, "later")
    assert {"early", "later"} <= topics(cluster)
