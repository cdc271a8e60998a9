"""``millstream log`` reads and verifies sealed segments without a running node."""

import json
import sys
from pathlib import Path
from random import Random

import pytest

from millstream_server.archive.manifests.names import ObjectStem
from millstream_server.cli.main import main
from millstream_server.runtime.system.production import SystemFiles
from tests.fakes.compacting import keyed_batch
from tests.fakes.sealed_logs import UNMERGED
from tests.fakes.sealing import seal
from tests.fakes.storage import Appender
from tests.fakes.transactional_logs import marker, transactional

RECORDS = ["dump", "--records", "-f", "%o=%v ", "--format", "table"]


@pytest.fixture
def log(tmp_path):
    appender = Appender(SystemFiles(), path=str(tmp_path / "log"))
    appender.append(*(keyed_batch([(None, value)]) for value in (b"a", b"b", b"c")))
    appender.append(transactional([(None, b"aborted")], 7), marker(7, 1, committed=False))
    appender.append(keyed_batch([(None, b"d")]))
    seal(appender.log)
    appender.append(keyed_batch([(None, b"unsealed")]))
    yield appender.log
    appender.directory.close()


@pytest.fixture
def paths(log):
    return log.segments.all[0].sealed_paths


@pytest.fixture
def run(capfd):
    def run(*arguments):
        capfd.readouterr()
        return main(["log", *arguments]), *capfd.readouterr()

    return run


def test_the_records_of_a_folder_are_shown_in_order(run, log):
    assert run(*RECORDS, log.path) == (0, "0=a 1=b 2=c 3=aborted 5=d 6=unsealed ", "")
    assert run(*RECORDS, log.path, "-n", "2") == (0, "0=a 1=b ", "")


def test_any_file_of_a_truncated_segment_stands_for_the_remaining_records(run, log):
    log.truncate_to(3)
    paths = log.segments.all[0].sealed_paths
    assert run(*RECORDS, paths.parquet, paths.index, paths.outline) == (0, "0=a 1=b 2=c ", "")
    assert run("verify", log.path)[0] == 0


def test_verify_counts_all_three_files(run, log):
    code, printed, notes = run("verify", log.path, "--format", "json")
    assert (code, notes) == (0, "")
    assert sum(row["bytes"] for row in json.loads(printed)) == log.size_bytes


def zero_some_bytes(path):
    content = path.read_bytes()
    path.write_bytes(content[:4] + bytes(30) + content[34:])


@pytest.mark.parametrize("spoil", [zero_some_bytes, Path.unlink])
def test_a_corrupt_or_missing_parquet_file_is_reported(run, log, paths, spoil):
    spoil(Path(paths.parquet))
    code, _, notes = run("verify", log.path)
    assert code == 1
    assert Path(paths.parquet).name in notes
    assert Path(paths.parquet).name in run(*RECORDS, log.path)[2]


def test_an_outline_that_has_lost_its_last_batch_is_reported(run, log, paths):
    outline = Path(paths.outline)
    outline.write_bytes(outline.read_bytes()[: log.segments.all[0].position_of(5)])
    code, _, notes = run("verify", log.path)
    assert code == 1
    assert "do not end at offset 6" in notes


def test_a_missing_outline_is_reported(run, log, paths):
    Path(paths.outline).unlink()
    code, _, notes = run("verify", paths.parquet)
    assert code == 1
    assert f"there is no file {paths.outline}" in notes
    code, _, notes = run("verify", log.path)
    assert code == 1
    assert f"{paths.parquet}: the outline is missing" in notes


def test_the_output_of_an_unfinished_rewrite_is_no_failure(run, log):
    name = log.segments.all[0].name
    Path(log.path, name._replace(round=name.round + 1).stem + ".parquet").touch()
    code, _, notes = run("verify", log.path)
    assert code == 0
    assert "unfinished rewrite" in notes


def test_a_missing_segment_is_reported(run, log):
    seal(log, UNMERGED)
    for path in log.segments.all[1].paths:
        Path(path).unlink(missing_ok=True)
    code, _, notes = run("verify", log.path)
    assert code == 1
    assert "offsets 6 to 6, is missing" in notes


@pytest.mark.parametrize("command", ["verify", "dump"])
def test_a_narrow_terminal_shortens_no_value(run, log, monkeypatch, command):
    monkeypatch.setenv("COLUMNS", "110")
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    printed = run(command, log.path)[1]
    assert "─" in printed
    assert "…" not in printed


def test_a_corrupt_search_index_is_noted_but_is_no_failure(run, log, paths):
    zero_some_bytes(Path(paths.index))
    code, _, notes = run("verify", log.path)
    assert code == 0
    assert "a broker rebuilds the index" in notes


def test_without_pyarrow_only_the_batches_can_be_shown(run, log, monkeypatch):
    monkeypatch.setitem(sys.modules, "pyarrow", None)
    code, printed, _ = run("dump", log.path, "--format", "json")
    assert (code, json.loads(printed)[0]["codec"]) == (0, "parquet")
    for command in (RECORDS, ["verify"]):
        code, _, notes = run(*command, log.path)
        assert code == 1
        assert "pip install 'millstream[arrow]'" in notes


def test_evicted_offsets_are_named_and_differ_from_a_missing_segment(run, log):
    log.retention.evict_before(6)
    note = f"{log.path}: offsets 0 to 5 are only in the archive"
    for command in (RECORDS, ["verify"]):
        code, _, notes = run(*command, log.path)
        assert code == 0
        assert note in notes
    log.sealer.roll()
    Path(log.segments.all[0].store.path).unlink()
    code, _, notes = run("verify", log.path)
    assert code == 1
    assert "for offsets 6 to 6, is missing" in notes


def test_a_folder_of_an_archive_is_read_and_verified(run, paths, tmp_path):
    (folder := tmp_path / "partition=0").mkdir()
    stem = ObjectStem.new(1, 1, Random(1))
    for path in map(Path, (paths.outline, paths.parquet, paths.index)):
        (folder / f"{stem}{path.suffix}").write_bytes(path.read_bytes())
    assert run(*RECORDS, str(folder)) == (0, "0=a 1=b 2=c 3=aborted 5=d ", "")
    assert run("verify", str(folder))[0] == 0
    zero_some_bytes(folder / f"{stem}.parquet")
    assert run("verify", str(folder))[0] == 1
