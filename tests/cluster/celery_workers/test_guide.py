"""The example in docs/programs/celery.md runs as it is written."""

import sys

import pytest

from tests.cluster.celery_workers.deployment import Worker
from tests.cluster.manual import ADDRESS, examples_of

pytestmark = [pytest.mark.slow, pytest.mark.full]


def test_the_example_of_the_guide(manual, deploy):
    site = deploy()
    [example] = examples_of(manual, "docs/programs/celery.md")
    (site.folder / "tasks.py").write_text(example.code.replace(ADDRESS, site.servers))
    command = [sys.executable, "-m", "celery", "-A", "tasks", "worker"]
    worker = Worker("guide", command, site.folder, site.environment)
    try:
        assert site.run("tasks.py") == example.output
    finally:
        worker.kill()
