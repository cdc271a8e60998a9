"""The log directory: its owner, clean and unclean stops, creating and deleting topics."""

import json
from errno import ENOSPC
from random import Random

import pytest

from millstream_server.runtime.system.checkpoint import read_checkpoint, write_checkpoint
from millstream_server.runtime.system.production import SystemFiles
from millstream_server.storage.checkpoints.folder_checkpoints import FORMAT_VERSION
from millstream_server.storage.directory import LogDirectory, RecoveryProgress
from millstream_server.storage.model.config import DirectoryConfig, LogConfig
from millstream_server.storage.model.errors import (
    DirectoryMismatchError,
    DirectoryOfflineError,
    DiskFullError,
    ForeignClusterError,
    ForeignNodeError,
    LogGoneError,
    NewerFormatError,
)
from tests.fakes.manual_clock import ManualClock
from tests.fakes.memory_files import Fault, MemoryFiles
from tests.fakes.storage import TOPIC_ID, Appender, begin_epoch, make_batch

PATH = "/data/log"
SMALL = LogConfig(preallocate_bytes=0, segment_bytes=2000)


def open_directory(
    files: MemoryFiles, *, cluster_id: str = "cluster", node_id: int = 1, seed: int = 1
) -> LogDirectory:
    directory = LogDirectory(
        PATH, files, ManualClock(), DirectoryConfig(cluster_id, node_id), random=Random(seed)
    )
    directory.open()
    return directory


def test_a_new_directory_gets_an_id_that_stays() -> None:
    files = MemoryFiles()
    first = open_directory(files)
    assert len(first.directory_id) == 16
    assert first.clean_shutdown
    assert first.previous_node_epoch is None
    files.power_loss()
    assert open_directory(files, seed=2).directory_id == first.directory_id
    assert open_directory(MemoryFiles(), seed=2).directory_id != first.directory_id


def test_a_directory_of_another_node_cluster_or_newer_format_is_refused_unchanged() -> None:
    files = MemoryFiles()
    open_directory(files)
    files.operations.clear()
    with pytest.raises(ForeignNodeError, match="belongs to node 1, not to 2"):
        open_directory(files, node_id=2)
    with pytest.raises(ForeignClusterError, match="belongs to cluster cluster, not to other"):
        open_directory(files, cluster_id="other")
    identity = json.loads(read_checkpoint(files, f"{PATH}/identity") or b"")
    newer = json.dumps({**identity, "format_version": FORMAT_VERSION + 1, "something": "new"})
    write_checkpoint(files, f"{PATH}/identity", newer.encode())
    files.operations.clear()
    with pytest.raises(NewerFormatError, match="start the newer version"):
        open_directory(files)
    changing = {"write", "truncate", "rename", "remove", "remove_tree", "allocate"}
    assert changing.isdisjoint(name for name, _ in files.operations)


def test_a_directory_opens_after_a_crash_while_its_identity_was_written() -> None:
    files = MemoryFiles()
    files.faults.append(Fault("rename", "*identity*", ENOSPC, times=1))
    files.faults.append(Fault("remove", "*identity*", ENOSPC, times=1))
    with pytest.raises(DirectoryOfflineError):
        open_directory(files)
    files.faults.clear()
    assert files.list_directory(PATH) == ["identity.tmp"]
    assert open_directory(files).clean_shutdown
    assert "identity.tmp" not in files.list_directory(PATH)


def test_a_damaged_or_missing_identity_is_not_guessed() -> None:
    appender = Appender()
    appender.append(make_batch())
    files = appender.files.copy()
    files.damage(f"{PATH}/identity", b"rubbish")
    with pytest.raises(DirectoryMismatchError, match="cannot be read"):
        open_directory(files)
    files.remove(f"{PATH}/identity")
    with pytest.raises(DirectoryMismatchError, match="no identity file"):
        open_directory(files)


def test_the_clean_shutdown_marker_holds_for_one_start_and_one_epoch() -> None:
    files = MemoryFiles()
    directory = open_directory(files)
    directory.record_node_epoch(7)
    directory.close()
    files.power_loss()
    second = open_directory(files)
    assert (second.clean_shutdown, second.previous_node_epoch) == (True, 7)
    second.record_node_epoch(9)
    third = open_directory(files)  # the second one was killed
    assert (third.clean_shutdown, third.previous_node_epoch) == (False, 9)
    third.close()
    write_checkpoint(files, f"{PATH}/node-epoch", b'{"node_epoch": 12}')
    assert not open_directory(files).clean_shutdown


def test_an_existing_log_is_returned_with_new_settings() -> None:
    appender = Appender(config=SMALL)
    log = appender.log
    again = appender.directory.create_log(TOPIC_ID, 0, LogConfig(segment_bytes=5000))
    assert again is log
    assert log.config.segment_bytes == 5000


def test_a_new_log_survives_power_loss() -> None:
    appender = Appender()
    appender.append(make_batch())
    appender.files.power_loss()
    assert list(Appender(appender.files).directory.logs) == [(TOPIC_ID, 0)]


def test_a_deleted_topic_is_set_aside_then_removed() -> None:
    appender = Appender(config=SMALL)
    for _ in range(30):
        appender.append(make_batch())
    log = appender.log
    assert appender.directory.set_aside_log(TOPIC_ID, 0)
    assert not appender.directory.set_aside_log(TOPIC_ID, 0)
    assert appender.directory.logs == {}
    with pytest.raises(LogGoneError):
        log.read(0, 100, 1)
    new = appender.log  # the recreated partition has nothing of the old log
    assert new.end_offset == 0
    appender.append(make_batch())
    again = Appender(appender.files, SMALL)  # leftovers are found
    assert again.log.end_offset == 1
    while again.directory.trash.free_some():
        pass
    names = appender.files.list_directory(PATH)
    assert not [name for name in names if name.endswith(".deleted")]


@pytest.mark.parametrize("operation", ["write", "sync", "open"])
def test_a_log_deleted_during_a_write_does_not_affect_others(operation: str) -> None:
    appender = Appender(config=SMALL)
    for _ in range(13):
        appender.append(make_batch())
    other = appender.directory.create_log(bytes(16), 1, SMALL)
    files = appender.files
    before = files.fault_for

    def fault_for(name: str, path: str) -> Fault | None:
        if name == operation and path.endswith(".log") and (TOPIC_ID, 0) in appender.directory.logs:
            appender.directory.set_aside_log(TOPIC_ID, 0)
        return before(name, path)

    log = appender.log
    staged = log.stage([make_batch((b"x" * 900,))], 1, 0)
    errors: list[object] = []
    appender.writer.submit(log, staged, lambda _, error: errors.append(error))
    files.fault_for = fault_for  # type: ignore[method-assign]
    appender.executor.run()
    assert appender.directory.offline_reason is None
    assert len(errors) == 1
    assert errors[0] is None or isinstance(errors[0], LogGoneError)
    begin_epoch(appender.directory, other, 1)
    assert other.failure is None


def test_recovery_reports_its_progress() -> None:
    appender = Appender(config=SMALL)
    appender.append(make_batch())
    for number in range(4):
        appender.directory.create_log(bytes([number]) * 16, number, SMALL)
    seen: list[RecoveryProgress] = []
    directory = LogDirectory(
        PATH, appender.files.copy(), ManualClock(), DirectoryConfig("cluster", 1),
        random=Random(1),
    )  # fmt: skip
    directory.open(seen.append)
    assert [one.logs_done for one in seen if one.logs_total != 5] == []
    assert seen[-1] == directory.recovery
    assert (seen[-1].logs_done, seen[-1].scanned_bytes) == (5, appender.log.size_bytes)


def test_lost_points_cost_a_full_scan_and_nothing_else() -> None:
    appender = Appender(config=SMALL)
    for _ in range(40):
        appender.append(make_batch())
    expected = appender.read_all()
    appender.directory.close()
    appender.files.damage(f"{PATH}/log-points", b"rubbish")
    again = Appender(appender.files, SMALL)
    assert again.read_all() == expected
    assert again.directory.recovery.scanned_bytes == again.log.size_bytes


def test_a_sync_that_fails_while_opening_keeps_the_directory_offline() -> None:
    appender = Appender()
    appender.append(make_batch())
    appender.files.faults.append(Fault("sync", "*.log"))
    directory = LogDirectory(
        PATH, appender.files, ManualClock(), DirectoryConfig("cluster", 1), random=Random(1)
    )
    with pytest.raises(DirectoryOfflineError):
        directory.open()
    assert directory.offline_reason is not None


def test_a_new_log_does_not_recreate_a_log_directory_that_has_vanished(tmp_path) -> None:
    path = tmp_path / "log"
    directory = LogDirectory(
        str(path), SystemFiles(), ManualClock(), DirectoryConfig("cluster", 1), random=Random(1)
    )
    directory.open()
    path.rename(tmp_path / "away")
    with pytest.raises(DirectoryOfflineError, match="the log directory is missing"):
        directory.create_log(TOPIC_ID, 0, SMALL)
    assert not path.exists()


def test_new_logs_cost_no_sync_and_their_epochs_one_for_all() -> None:
    appender = Appender()
    logs = [appender.directory.create_log(TOPIC_ID, number, SMALL) for number in range(20)]
    made = appender.files.operations
    assert not [
        one for one in made[made.index(("make_directory", logs[0].path)) :] if "sync" in one[0]
    ]
    made.clear()
    begun: list[object] = []
    for log in logs:
        appender.writer.begin_epoch(log, 3, lambda start, error: begun.append((start, error)))
    appender.executor.step()  # the first runs alone, the others wait for it
    appender.executor.step()
    assert begun == [(0, None)] * 20
    synced = [path for name, path in made if name == "sync"]
    assert synced == [f"{PATH}/log-epochs.tmp"] * 2
    appender.files.power_loss()
    for log in logs:
        again = open_directory(appender.files).create_log(*log.key, SMALL)
        assert (again.end_offset, again.epochs.latest) == (0, 3)


def test_no_epoch_begins_without_disk_space_to_record_it() -> None:
    appender = Appender()
    log, other = (appender.directory.create_log(TOPIC_ID, number, SMALL) for number in range(2))
    begin_epoch(appender.directory, log, 1)
    appender.files.faults.append(Fault("write", "*log-epochs*", ENOSPC, times=1))
    errors: list[object] = []
    # So that both epochs begin in one job.
    appender.writer.run(log, log.flush, lambda _, error: None)
    for one in (log, other):
        appender.writer.begin_epoch(one, 2, lambda _, error: errors.append(type(error)))
    appender.executor.run()
    assert errors == [DiskFullError, DiskFullError]
    assert (log.epochs.latest, other.epochs.latest) == (1, None)
    assert (begin_epoch(appender.directory, log, 2), begin_epoch(appender.directory, other, 2)) == (
        0,
        0,
    )
    assert open_directory(appender.files).logs[log.key].epochs.latest == 2


def test_epochs_that_an_older_version_saved_in_the_log_folder_are_used() -> None:
    appender = Appender()
    appender.append(make_batch(), epoch=2)
    appender.append(make_batch(), epoch=5)
    appender.log.flush()
    files, old = appender.files, f"{appender.folder}/leader-epochs"
    files.remove(f"{PATH}/log-epochs")
    write_checkpoint(files, old, b"[[2, 0], [5, 1], [7, 2]]")
    for _ in range(2):
        assert Appender(files).log.epochs.entries == ((2, 0), (5, 1), (7, 2))
        assert not files.exists(old)
    write_checkpoint(files, old, b"[[2, 0], [5, 1]]")  # a stale file from before the last epoch
    assert Appender(files).log.epochs.latest == 7


def test_foreign_names_in_the_folder_are_left_alone() -> None:
    files = MemoryFiles()
    open_directory(files)
    files.make_directory(f"{PATH}/lost+found")
    write_checkpoint(files, f"{PATH}/notes", b"mine")
    directory = open_directory(files)
    assert directory.logs == {}
    assert files.exists(f"{PATH}/lost+found")
    assert read_checkpoint(files, f"{PATH}/notes") == b"mine"


def test_it_works_on_a_real_disk(tmp_path_factory: pytest.TempPathFactory) -> None:
    path = str(tmp_path_factory.mktemp("data") / "log")
    config = LogConfig(segment_bytes=20_000)
    appender = Appender(SystemFiles(), config, path=path)
    for sequence in range(60):
        appender.append(make_batch((b"x" * 1000,), producer_id=3, base_sequence=sequence))
    expected = appender.read_all()
    killed = Appender(SystemFiles(), config, path=path)
    assert killed.read_all() == expected
    assert killed.log.segment_count > 3
    killed.directory.record_node_epoch(1)
    killed.directory.close()
    clean = Appender(SystemFiles(), config, path=path)
    assert clean.directory.clean_shutdown
    assert clean.directory.recovery.scanned_bytes == 0
    assert clean.read_all() == expected
    clean.log.delete_before(40)
    while clean.directory.trash.free_some():
        pass
    clean.directory.set_aside_log(TOPIC_ID, 0)
    while clean.directory.trash.free_some():
        pass
    assert SystemFiles().list_directory(path) == [
        "identity", "log-epochs", "log-points", "node-epoch",
    ]  # fmt: skip
