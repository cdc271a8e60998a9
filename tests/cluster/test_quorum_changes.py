"""Voters are added, removed, replaced and moved as in docs/operating/changing-a-cluster.md."""

from pathlib import Path

import pytest

from tests.cluster.machines.network import run_story

pytestmark = pytest.mark.full


def test_every_procedure_of_the_page(tmp_path: Path) -> None:
    run_story("quorum_changes", str(tmp_path))
