"""The proto check rejects changes that would break the last release, and allows all others."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PUBLIC = "millstream/v1/broker_service.proto"
INTERNAL = "millstream_server/v1/replication_service.proto"


def check_with(folder: Path, name: str, old: str, new: str) -> subprocess.CompletedProcess[str]:
    """Run the check on a copy of the protos in which one line is replaced."""
    shutil.copy(ROOT / "buf.yaml", folder)
    shutil.copytree(ROOT / "protos", folder / "protos")
    path = folder / "protos" / name
    text = path.read_text(encoding="utf-8")
    assert text.count(old) == 1
    path.write_text(text.replace(old, new), encoding="utf-8")
    script = ROOT / "tools" / "checks" / "protos_unbroken"
    return subprocess.run(
        [script, Path(sys.executable).parent, folder], capture_output=True, text=True, check=False
    )


@pytest.mark.parametrize(
    ("name", "old", "new", "complaint"),
    [
        (PUBLIC, "Durability durability = 2;", "Durability reached = 2;", "changed name"),
        (PUBLIC, "  Durability durability = 2;", "  reserved 2;", "was deleted"),
        (INTERNAL, "uint64 previous_offset = 7;", "string previous_offset = 7;", "changed type"),
    ],
)
def test_a_change_that_the_last_release_would_not_understand_is_refused(
    tmp_path: Path, name: str, old: str, new: str, complaint: str
) -> None:
    done = check_with(tmp_path, name, old, new)
    assert done.returncode != 0
    assert complaint in done.stdout


@pytest.mark.parametrize(
    ("name", "old", "new"),
    [
        (PUBLIC, "Durability durability = 2;", "Durability durability = 2; bool more = 99;"),
        (INTERNAL, "uint64 previous_offset = 7;", "uint64 offset_before = 7;"),
    ],
)
def test_new_public_fields_and_other_internal_names_pass(
    tmp_path: Path, name: str, old: str, new: str
) -> None:
    done = check_with(tmp_path, name, old, new)
    assert done.returncode == 0, done.stdout + done.stderr
