"""The fixture that deploys the Celery application."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from millstream.celery._shared_brokers import brokers
from tests.cluster.celery_workers.deployment import Deployment
from tests.cluster.embedded_node import EmbeddedNode


@pytest.fixture
def deploy(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Callable[..., Deployment]]:
    """Returns a function that takes transport options and Celery's settings. Without ``servers``,
    it uses the node that the tests of a file share."""
    made: list[Deployment] = []

    def deploy(options: dict | None = None, *, servers: str = "", **settings: Any) -> Deployment:
        if not servers:
            node: EmbeddedNode = request.getfixturevalue("shared_node")
            servers = node.address
        made.append(Deployment(tmp_path, servers, options, **settings))
        return made[-1]

    yield deploy
    for deployment in made:
        deployment.close()
    brokers.close()
