"""The format of the file ``compacted``, checked with golden files that every later release must
read. ``golden/compacted-0.6.0.bin`` was written by the code of release 0.6.0."""

from pathlib import Path

import pytest

from millstream_server.storage.checkpoints.compaction_checkpoint import (
    COMPACTED_FILE,
    CompactionCheckpoint,
    read_compacted,
    write_compacted,
)
from tests.fakes.memory_files import MemoryFiles

GOLDEN = Path(__file__).parent / "golden"
FOLDER = "/log"
PATH = f"{FOLDER}/{COMPACTED_FILE}"
ROUNDS = ((40, 1_700_000_000_000), (70, 1_700_000_060_000))


@pytest.fixture
def files() -> MemoryFiles:
    files = MemoryFiles()
    files.make_directory(FOLDER)
    return files


def checkpoint_with(horizon: int, loss_epoch: int) -> CompactionCheckpoint:
    return CompactionCheckpoint(
        70, ROUNDS, has_tombstones=True, horizon=horizon, loss_epoch=loss_epoch
    )


@pytest.mark.parametrize(
    ("name", "horizon", "loss_epoch"),
    [("compacted-horizon.bin", 40, 9), ("compacted-0.6.0.bin", 70, 0)],
)
def test_a_golden_compaction_checkpoint_is_read(files, name, horizon, loss_epoch):
    files.open(PATH, create=True).write(0, [(GOLDEN / name).read_bytes()])
    assert read_compacted(files, FOLDER) == checkpoint_with(horizon, loss_epoch)


def test_a_compaction_checkpoint_is_written_like_its_golden_file(files):
    write_compacted(files, FOLDER, checkpoint_with(40, 9))
    assert files.content(PATH) == (GOLDEN / "compacted-horizon.bin").read_bytes()
