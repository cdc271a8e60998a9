"""The spool and the queue without a broker: ownership of files, order, limits and corruption."""

import errno
import io
import itertools
import os
import random
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from millstream.logging import spool_folder
from millstream.logging.destination import Destination
from millstream.logging.line import Line, decode_entries, encode_entries, encode_entry
from millstream.logging.line_queue import LineQueue
from millstream.logging.problem_reporter import ProblemReporter
from millstream.logging.spool import Spool

LOGS = Destination("logs", ("127.0.0.1:9092",))
# Written by version 0.2.0.
FOLDER_OF_0_2 = {
    "lock": b"",
    "1000000000.spool": b"\x18\x00\x00\x00;\xd5|@\x00\xbc&\xa1\xa2\x01\x00\x00\x04\x00"
    b'host{"message": "first"}',
    "1000000001.spool": b"\x19\x00\x00\x00i\x8e\x0c\xa5\x01\xbc&\xa1\xa2\x01\x00\x00\x04\x00"
    b'host{"message": "second"}',
}
# The files that later versions add. The first line was delivered.
MARKED_FOLDER = {
    **FOLDER_OF_0_2,
    "millstream-spool.json": b'{"topic": "logs", "bootstrap_servers": ["127.0.0.1:9092"]}\n',
    "delivered": b"\x00\xca\x9a;\x00\x00\x00\x00*\x00\x00\x00\x00\x00\x00\x00",
}
# Version 2 of the format.
FOLDER_WITH_HEADERS = {
    "lock": b"",
    "millstream-spool.json": b'{"version": 2, "destination": '
    b'{"topic": "logs", "bootstrap_servers": ["127.0.0.1:9092"]}}\n',
    "1000000001.spool": b"6\x00\x00\x00\xb0\x0c\xa8\xa9\x02\xbc&\xa1\xa2\x01\x00\x00\xff\xff"
    b'["host\\u00ff",[["service","caf\\u00c3\\u00a9"]]]\none\ntwo',
}
WITH_HEADERS = Line(b"one\ntwo", b"host\xff", 1798000000002, (("service", "café".encode()),))
FIRST = Line(b'{"message": "first"}', b"host", 1798000000000)
SECOND = Line(b'{"message": "second"}', b"host", 1798000000001)


def _lines(*numbers):
    return [Line(b"%0100d" % number, b"host", 1 + number) for number in numbers]


def _open(path, destination=LOGS, bytes_max=1_000_000, problems=None):
    spool = Spool(path, destination, bytes_max, problems or ProblemReporter())
    spool.scan()
    return spool


def _leave(path, lines, destination=LOGS):
    spool = _open(path, destination)
    assert all(map(spool.append, lines))
    assert spool.close()


def _drain(path, destination=LOGS, problems=None):
    spool = _open(path, destination, problems=problems)
    found = []
    while lines := spool.read():
        found += lines
        spool.confirm(len(lines))
    assert not spool.close()
    return found


def _take_all(queue):
    found = []
    while lines := queue.take():
        found += lines
        queue.confirm(len(lines))
    return found


def _write(folder, files):
    folder.mkdir(parents=True)
    for name, data in files.items():
        (folder / name).write_bytes(data)


def _contents(path):
    return {one: one.is_file() and one.read_bytes() for one in path.rglob("*")}


@pytest.mark.parametrize(
    ("files", "expected"), [(FOLDER_OF_0_2, [FIRST, SECOND]), (MARKED_FOLDER, [SECOND])]
)
def test_every_stored_format_is_delivered_and_then_deleted(tmp_path, files, expected):
    _write(tmp_path / "491-72e086a2", files)
    assert _drain(tmp_path) == expected
    assert not list(tmp_path.iterdir())


def test_a_folder_of_a_running_process_of_version_0_2_is_left_alone(tmp_path):
    fcntl = pytest.importorskip("fcntl")
    _write(tmp_path / "491-72e086a2", FOLDER_OF_0_2)
    with (tmp_path / "491-72e086a2/lock").open("wb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert _drain(tmp_path) == []


def test_files_of_other_programs_and_symbolic_links_are_never_touched(tmp_path):
    spool = tmp_path / "spool"
    _write(spool / "empty", {})
    _write(spool / "database", {"lock": b"4711", "table": b"rows"})
    _write(spool / "backup", MARKED_FOLDER)
    _write(spool / "2026-12240000", {"lock": b"", "1000000001.spool": b"mail for somebody else"})
    _write(spool / "2026-12250000", {})
    _write(tmp_path / "elsewhere", MARKED_FOLDER)
    (spool / "1-0000000a").symlink_to(tmp_path / "elsewhere")
    (spool / "1-0000000b").symlink_to(tmp_path / "missing")
    (spool / "1-0000000c").write_text("a file")
    before = _contents(tmp_path)
    _leave(spool, _lines(1))
    assert _drain(spool) == _lines(1)
    assert _contents(tmp_path) == before


def test_foreign_files_inside_a_spool_folder_remain(tmp_path):
    folder = tmp_path / "spool/491-72e086a2"
    _write(folder, {**MARKED_FOLDER, "notes.spool": b"notes"})
    _write(tmp_path / "elsewhere", FOLDER_OF_0_2)
    (folder / "1000000002.spool").symlink_to(tmp_path / "elsewhere/1000000000.spool")
    assert _drain(tmp_path / "spool") == [SECOND]
    assert sorted(os.listdir(folder)) == ["1000000002.spool", "notes.spool"]
    assert len(os.listdir(tmp_path / "elsewhere")) == 3


def test_lines_go_only_to_their_own_topic_and_cluster(tmp_path):
    audit, other = Destination("audit", LOGS.bootstrap_servers), Destination("logs", ("b:9092",))
    for number, destination in enumerate((LOGS, audit, other)):
        _leave(tmp_path, _lines(number), destination)
    assert _drain(tmp_path, other) == _lines(2)
    assert _drain(tmp_path, Destination("logs", ("added:9092", "localhost:9092"))) == _lines(0)
    assert _drain(tmp_path, audit) == _lines(1)


def test_old_lines_for_another_destination_are_reported(tmp_path, capsys):
    _leave(tmp_path, _lines(1), Destination("audit", ("b:9092",)))
    os.utime(next(tmp_path.glob("*/*.spool")), (0, 0))
    problems = ProblemReporter()
    assert _drain(tmp_path, problems=problems) == []
    problems.report()
    assert "kept until a handler for topic 'audit' at b:9092" in capsys.readouterr().err


def test_lines_of_a_running_process_are_not_adopted_and_delivered_ones_are_not_repeated(tmp_path):
    running = _open(tmp_path)
    assert all(map(running.append, _lines(1, 2, 3)))
    assert running.read() == _lines(1, 2, 3)
    running.confirm(2)
    assert _drain(tmp_path) == []
    running.close()
    assert _drain(tmp_path) == _lines(3)


@pytest.mark.parametrize("tail", [b"\x68\x00\x00", bytes(500)])
def test_corruption_costs_only_the_affected_line_and_is_reported(tmp_path, capsys, tail):
    _leave(tmp_path, _lines(1, 2, 3))
    file = next(tmp_path.glob("*/*.spool"))
    file.write_bytes(file.read_bytes().replace(b"0002", b"0009") + tail)
    problems = ProblemReporter()
    assert _drain(tmp_path, problems=problems) == _lines(1, 3)
    problems.report()
    assert "skipped corrupt" in capsys.readouterr().err


def test_a_full_spool_overflows_into_memory_in_order_and_then_counts(tmp_path):
    spool = _open(tmp_path, bytes_max=1_220)
    queue = LineQueue(500, spool)
    for line in _lines(*range(20)):
        queue.put(line)
    assert (queue.in_memory, queue.dropped) == (5, 5)
    assert _take_all(queue) == _lines(*range(15))
    for line in _lines(*range(100)):  # delivered lines free their space
        queue.put(line)
        assert queue.in_memory == 0
        assert _take_all(queue) == [line]
    spool.close()


def test_lines_of_exited_processes_count_towards_the_limit(tmp_path):
    _leave(tmp_path, _lines(*range(10)))
    spool = _open(tmp_path, bytes_max=1_300)
    assert not spool.append(*_lines(10))
    spool.close()


def test_lines_wait_in_memory_if_the_spool_cannot_be_written(tmp_path, capsys):
    (tmp_path / "file").touch()
    problems = ProblemReporter()
    queue = LineQueue(1_000, _open(tmp_path / "file/spool", problems=problems))
    for line in _lines(1, 2):
        queue.put(line)
    assert _take_all(queue) == _lines(1, 2)
    problems.report()
    assert capsys.readouterr().err.count("cannot use the spool") == 1


def test_delivery_continues_if_the_spool_is_deleted_while_in_use(tmp_path):
    spool = _open(tmp_path / "spool", bytes_max=4_000)
    queue = LineQueue(1_000, spool)
    for number, line in enumerate(_lines(*range(20))):
        queue.put(line)
        assert _take_all(queue) == [line]
        if number == 1:
            shutil.rmtree(tmp_path / "spool")
    spool.close()


def test_a_stored_folder_with_headers_is_read(tmp_path):
    (tmp_path / "7-0123abcd").mkdir()
    for name, data in FOLDER_WITH_HEADERS.items():
        (tmp_path / "7-0123abcd" / name).write_bytes(data)
    assert _drain(tmp_path) == [WITH_HEADERS]


def test_only_a_folder_with_headers_is_hidden_from_release_0_3(tmp_path):
    _leave(tmp_path, [FIRST, WITH_HEADERS])
    name = "millstream-spool.json"
    markers = {path.read_bytes() for path in tmp_path.glob(f"*/{name}")}
    assert markers == {MARKED_FOLDER[name], FOLDER_WITH_HEADERS[name]}
    assert set(_drain(tmp_path)) == {FIRST, WITH_HEADERS}


def test_offered_lines_wait_for_space_and_keep_their_order(tmp_path):
    spool = _open(tmp_path, bytes_max=2_000)
    queue = LineQueue(300, spool)
    lines = [*_lines(*range(50)), Line(b"x" * 5_000, b"host", 1), *_lines(50)]
    found = []
    while queue.accepted < len(lines):
        while queue.offer(lines[queue.accepted :]):
            assert sum(path.stat().st_size for path in tmp_path.glob("*/*.spool")) <= 2_000
        found += _take_all(queue)
    assert (found, queue.dropped, spool.close()) == (lines, 0, False)


def test_lines_that_are_encoded_together_have_the_entries_of_single_lines():
    chance = random.Random(1)
    lines = chance.choices([FIRST, WITH_HEADERS, Line(b"", b"", 1), *_lines(1, 2)], k=30)
    entries = encode_entries(lines)
    assert entries == list(map(encode_entry, lines))
    data = b"".join(entries)
    ends = list(itertools.accumulate(map(len, entries)))
    for size in range(len(data) + 1):
        complete = [end for end in ends if end <= size]
        assert decode_entries(data[:size]) == (lines[: len(complete)], complete)
    assert decode_entries(data + bytes(100)) == (lines, ends)


def test_empty_lines_count_towards_the_limit_of_memory():
    queue = LineQueue(1_000, None)
    empty = Line(b"", b"host", 1)
    for _ in range(50):
        queue.put(empty)
    assert (queue.in_memory, queue.dropped, queue.offer([empty])) == (10, 40, 0)
    assert _take_all(queue) == [empty] * 10
    assert queue.offer([empty] * 50) == 10


def test_the_lines_after_a_partial_write_are_delivered(tmp_path, monkeypatch):
    first, torn, later = _lines(1, 2, 3)

    class FillingFile(io.FileIO):
        def write(self, data):
            if data != encode_entry(torn):
                return super().write(data)
            super().write(data[:50])
            raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(spool_folder, "FileIO", FillingFile)
    monkeypatch.setattr("millstream.logging.spool._RETRY_S", 0)
    spool = _open(tmp_path)
    assert [spool.append(line) for line in (first, torn, later)] == [True, False, True]
    assert spool.close()
    assert sorted(_drain(tmp_path)) == [first, later]


def _fallback(path, bytes_max=1_000_000):
    return Spool(path, LOGS, bytes_max, ProblemReporter(), is_fallback=True)


@pytest.mark.parametrize("bytes_max", [3_000, 1_000_000])
@pytest.mark.parametrize("seed", range(20))
def test_a_fallback_spool_yields_each_line_once_and_in_order(tmp_path, seed, bytes_max):
    """Lines are logged, delivered and spilled at random. A second process delivers the rest."""
    chance, spool = random.Random(seed), _fallback(tmp_path, bytes_max)
    queue, accepted, delivered, in_flight = LineQueue(1_000, spool), [], [], []
    for line in _lines(*range(300)):
        queue.put(line)
        if queue.accepted > len(accepted):
            accepted.append(line)
        if chance.random() < 0.05:
            queue.spill()
        if chance.random() < 0.1 and in_flight:
            queue.confirm(count := chance.randint(1, len(in_flight)))
            delivered, in_flight = delivered + in_flight[:count], in_flight[count:]
        if chance.random() < 0.5 and not in_flight:
            in_flight = queue.take()
    queue.spill()
    spool.close()
    assert delivered + _drain(tmp_path) == accepted[: len(accepted) - queue.in_memory]
    assert bytes_max == 3_000 or queue.dropped == queue.in_memory == 0


def test_a_fallback_spool_is_private_and_exists_only_during_an_outage(tmp_path):
    directory = tmp_path / "state/spool"
    queue = LineQueue(1_000, _fallback(directory))
    queue.put(FIRST)
    assert (_take_all(queue), _contents(tmp_path)) == ([FIRST], {})
    queue.put(SECOND)
    queue.spill()
    modes = {(path.is_dir(), path.stat().st_mode & 0o777) for path in tmp_path.rglob("*")}
    assert modes == {(True, 0o700), (False, 0o600)}
    assert _take_all(queue) == [SECOND]
    queue.put(FIRST)
    assert (_take_all(queue), _contents(directory)) == ([FIRST], {})


def test_threads_that_overflow_the_memory_lose_no_line(tmp_path):
    spool = _fallback(tmp_path)
    queue, lines, found = LineQueue(1_000, spool), _lines(*range(3_000)), []
    with ThreadPoolExecutor(3) as pool:
        jobs = [pool.submit(list, map(queue.put, lines[first::3])) for first in range(3)]
        while not all(job.done() for job in jobs):
            found += _take_all(queue)
    found += _take_all(queue)
    by_thread = sorted(found, key=lambda line: int(line.value) % 3)
    assert by_thread == [*lines[::3], *lines[1::3], *lines[2::3]]
    assert not spool.close()
