"""The history file after crashes and corruption, and its format."""

from pathlib import Path

import pytest

from millstream_raft.directory_errors import DirectoryDamaged
from millstream_raft.storage.history_file import HistoryFile
from tests.fakes.crash_files import CrashFiles
from tests.fakes.raft_cluster import stop_node

GOLDEN = Path(__file__).with_name("golden")
PATH = "/raft/history"
ID = 0x1234_5678_9ABC_DE


def load(files: CrashFiles) -> HistoryFile:
    return HistoryFile("/raft", files, stop_node)


def golden(name: str) -> CrashFiles:
    files = CrashFiles()
    files.change(PATH, (GOLDEN / name).read_bytes())
    return files


def test_a_folder_without_the_file_is_blank():
    history = load(CrashFiles())
    assert (history.established_id, dict(history.witnessed_ids)) == (None, {})


def test_the_latest_proposal_of_each_candidate_survives_a_power_loss():
    files = CrashFiles()
    for candidate_id, history_id in ((2, 5), (3, 6), (2, ID)):
        load(files).witness(candidate_id, history_id)
    assert files.after_power_loss().content(PATH) == golden("history-blank.bin").content(PATH)
    history = load(golden("history-blank.bin"))
    assert (history.established_id, dict(history.witnessed_ids)) == (None, {2: ID, 3: 6})


def test_an_established_history_survives_a_power_loss():
    files = golden("history-blank.bin")
    load(files).establish(ID)
    assert files.after_power_loss().content(PATH) == golden("history.bin").content(PATH)
    assert load(golden("history.bin")).established_id == ID


def test_the_history_of_an_earlier_release_differs_from_none():
    files = CrashFiles()
    load(files).establish(0)
    assert load(files).established_id == 0


def test_a_corrupt_file_does_not_make_the_folder_blank():
    files = golden("history.bin")
    files.change(PATH, files.content(PATH)[:-1] + b"x")
    with pytest.raises(DirectoryDamaged, match="history is corrupt"):
        load(files)
