"""Fixtures that run a single node as a real process on loopback."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.embedded_node import EmbeddedNode


@pytest.fixture(scope="module")
def shared_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EmbeddedNode]:
    """A node that the tests of one file share. They must not kill it, and must use unique names."""
    node = EmbeddedNode(tmp_path_factory.mktemp("shared-node"), num_partitions=3)
    node.start()
    yield node
    node.stop()


@pytest.fixture
def own_node(tmp_path: Path) -> Iterator[EmbeddedNode]:
    """A running node for one test, which may kill it."""
    node = EmbeddedNode(tmp_path / "node", num_partitions=3)
    node.start()
    yield node
    node.stop()
