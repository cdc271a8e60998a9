"""The folder of ``millstream up`` grows into three nodes, as in docs/operating/growing.md."""

from pathlib import Path

import pytest

from tests.cluster.machines.network import run_story
from tests.compatibility.release import RELEASED, unpack

pytestmark = pytest.mark.full


def test_a_folder_of_release_0_2_0_grows_while_clients_run(tmp_path: Path) -> None:
    unpack("27fb9a8", tmp_path / "story")
    run_story("growth", str(tmp_path / "story"), str(RELEASED / "27fb9a8/stored.json.gz"))


def test_a_secured_folder_grows_while_clients_run(tmp_path: Path) -> None:
    run_story("growth", str(tmp_path))
