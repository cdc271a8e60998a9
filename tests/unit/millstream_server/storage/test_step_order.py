"""The order in which each job changes the disk. What survives a crash depends on it."""

import re
from collections.abc import Callable

import pytest

from millstream_metadata.clock.timeline import Timeline
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.config import LogConfig
from tests.fakes.memory_files import MemoryFiles
from tests.fakes.sealed_logs import append_lines, sealed_log
from tests.fakes.sealing import seal
from tests.fakes.storage import TOPIC_ID, Appender, begin_epoch, make_batch

CHANGES = {"write", "truncate", "sync", "rename", "remove", "sync_directory", "drop_cache"}
HINTS = (".index", ".timeindex")
CONFIG = LogConfig(segment_bytes=1024, retention_bytes=1500, preallocate_bytes=0)
# A segment holds one of these, and a small one.
RECORD = (b"x" * 600,)


def steps(files: MemoryFiles, job: Callable[[], object]) -> list[str]:
    """The disk operations of a job, without those on index files. "save" stands for all steps of
    writing a checkpoint, including the sync of its folder."""
    files.operations.clear()
    job()
    found: list[str] = []
    saving = False
    for operation, path in files.operations:
        if operation not in CHANGES or path.endswith(HINTS) or not path.startswith("/data/log"):
            continue
        name = path.removeprefix("/data/log").lstrip("/") or "directory"
        name = name.replace(f"{TOPIC_ID.hex()}-0", "log").replace("0" * 19, "")
        name = re.sub(r"(-\d+-\d+)?-[0-9a-f]{12}\b", "", name).replace("0" * 18, "")
        if name.endswith(".tmp") and "sealing" not in name:
            saving = operation == "rename"
            found += [f"save {name.removesuffix('.tmp')}"] if saving else []
        elif saving:
            assert operation == "sync_directory"
            saving = False
        else:
            found.append(f"{operation.removesuffix('_directory')} {name}")
    return found


def four_segments() -> Appender:
    """A log whose segments begin at 0, 1, 2 and 3."""
    appender = Appender(config=CONFIG)
    for _ in range(4):
        appender.append(make_batch(RECORD))
    return appender


def test_an_append_is_synced_before_the_names_that_lead_to_it() -> None:
    appender = Appender(config=CONFIG)
    files = appender.files
    assert steps(files, lambda: appender.log) == ["truncate log/0.log"]
    assert steps(files, lambda: begin_epoch(appender.directory, appender.log, 1)) == [
        "save log-epochs"
    ]
    first = steps(files, lambda: appender.append(make_batch(RECORD)))
    assert first == ["write log/0.log", "sync log/0.log", "sync log", "sync directory"]
    assert steps(files, appender.append) == ["write log/0.log", "sync log/0.log"]


def test_a_roll_makes_the_new_file_durable_with_its_first_append() -> None:
    appender = four_segments()
    assert steps(appender.files, lambda: appender.append(make_batch(RECORD))) == [
        "truncate log/4.log",
        "write log/4.log",
        "sync log/4.log",
        "sync log",
    ]


@pytest.mark.parametrize(
    ("job", "expected"),
    [
        (
            lambda log: log.truncate_to(2),
            "save log-points, remove log/4.producers, remove log/3.log, sync log, remove log/2.log,"
            " sync log, sync log, truncate log/1.log, sync log/1.log",
        ),
        (
            lambda log: log.delete_before(2),
            "save log-points, rename log/0.log, rename log/1.log, save log-epochs",
        ),
        (
            lambda log: log.retain(Timeline(10**6), 4),
            "save log-points, rename log/0.log, save log-epochs",
        ),
        (
            lambda log: log.restart(9),
            "save log-points, remove log/4.producers, remove log/2.producers, save log-points,"
            " remove log/3.log, sync log, remove log/2.log, sync log, remove log/1.log, sync log,"
            " remove log/0.log, sync log, save log-points, sync log, sync log, sync log, sync log,"
            " truncate log/9.log, sync log, save log-epochs",
        ),
    ],
    ids=["truncate", "delete", "retain", "restart"],
)
def test_recovery_point_and_start_are_saved_before_records_go(
    job: Callable[[Log], int], expected: str
) -> None:
    appender = four_segments()
    assert steps(appender.files, lambda: job(appender.log)) == expected.split(", ")


def test_an_outline_gets_its_name_after_its_other_files_and_before_the_source_goes() -> None:
    appender = Appender()
    append_lines(appender, 2)
    appender.log.sealer.roll()
    found = steps(appender.files, lambda: seal(appender.log, roll=False))
    swap = found.index("save identity")
    for suffix in ("parquet", "search", "outline"):
        name = f"log/sealing.{suffix}.tmp"
        assert [step for step in found[:swap] if name in step][-1] == f"sync {name}"
    assert found[swap + 1 :] == [
        "rename log/sealing.parquet.tmp",
        "rename log/sealing.search.tmp",
        "sync log",
        "rename log/sealing.outline.tmp",
        "sync log",
        "rename log/0.log",
    ]


def test_an_outline_is_renamed_before_it_is_truncated() -> None:
    appender = sealed_log(2)
    found = steps(appender.files, lambda: appender.log.truncate_to(2))
    assert found[0] == "save log-points"
    assert ", ".join(found[found.index("remove log/20.log") + 1 :]) == (
        "sync log, remove log/10-20.outline, sync log, remove log/10-20.parquet,"
        " remove log/10-20.search, sync log, sync log, rename log/0-10.outline, sync log,"
        " truncate log/0-10.outline, sync log/0-10.outline, truncate log/2.log, sync log"
    )


def test_a_log_is_renamed_before_its_points_are_dropped() -> None:
    appender = four_segments()
    aside = steps(appender.files, lambda: appender.directory.set_aside_log(TOPIC_ID, 0))
    assert aside == ["rename log", "sync directory", "save log-epochs", "save log-points"]


def test_the_marker_of_a_clean_stop_is_written_last() -> None:
    appender = four_segments()
    appender.append()
    assert steps(appender.files, appender.directory.close) == [
        "save log/5.producers",
        "save log-points",
        "save clean-shutdown",
    ]


def test_recovery_reads_what_is_on_the_disk() -> None:
    appender = four_segments()
    appender.append()
    files = appender.files
    files.power_loss()
    assert steps(files, lambda: Appender(files, CONFIG)) == [
        "sync directory",
        "sync directory",
        "sync log/3.log",
        "drop_cache log/3.log",
        "sync log",
        "save log/5.producers",
        "save log-points",
    ]
