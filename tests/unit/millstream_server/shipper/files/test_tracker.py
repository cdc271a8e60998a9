"""Real files are written, rotated and shipped, with a simulated clock and cluster."""

import ctypes
import gzip
import os
import random
import shutil
import sqlite3
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from millstream_server.cli.invocation.failures import CommandError
from tests.fakes.shipping_machine import BANNER, TIMED, Machine


@pytest.fixture
def machine(tmp_path):
    machine = Machine(tmp_path)
    yield machine
    machine.crash()


@pytest.mark.parametrize("pattern", ["app.log", "app.log*"])
@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize("compress", [False, True])
@pytest.mark.parametrize("method", ["rename", "copytruncate"])
def test_two_rotations_send_each_line_once_and_in_order(
    machine, method, compress, is_down, pattern
):
    machine.write(["a"])
    machine.start(pattern)
    machine.poll()
    if is_down:
        machine.crash()
    for line in "bc":
        machine.write([line])
        machine.rotate(method, compress)
    machine.write(["d"])
    if is_down:
        machine.start(pattern)
    machine.poll(0.25, 2, 20, 20)
    assert machine.stored == list("abcd")
    assert machine.run(pattern) == []
    assert machine.messages == ""


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(int(os.environ.get("SEEDS", 40))))
def test_random_writes_rotations_and_crashes_lose_nothing(machine, seed):
    chance = random.Random(seed)
    crashes, has_banner = chance.random() < 0.6, chance.random() < 0.3
    prefix = chance.choice(["", "2026-01-05T08:00:00Z INFO "])
    pattern, descriptors = chance.choice(["*.log", "app.log*"]), chance.choice([0, 100])
    written = []

    def work():
        for _ in range(chance.choice([0, 0, 1, 3, 8])):
            step = chance.random()
            if step < 0.3:
                machine.tracker.scan(machine.now_s)
            elif step < 0.65:
                machine.tracker.read(machine.now_s)
            elif step < 0.85:
                machine.acknowledge(chance.randint(1, 4))
            elif step < 0.93:
                machine.tracker.save()
            elif crashes:
                machine.start(pattern, descriptors=descriptors)

    machine.write(BANNER * has_banner)
    machine.start(pattern, descriptors=descriptors)
    machine.poll(0)
    for _ in range(30):
        if chance.random() < 0.25:
            for _ in machine.rotation(chance.choice(["rename", "copy"]), chance.random() < 0.5):
                work()
            machine.write(BANNER * has_banner)
        else:
            numbers = range(len(written), len(written) + chance.choice([1, 2, 60]))
            lines = [f"{prefix}line {number}." for number in numbers]
            written += lines
            data = "".join(f"{line}\n" for line in lines).encode()
            middle = chance.randrange(len(data))
            machine.write(data[:middle])
            work()
            machine.write(data[middle:])
        machine.now_s += chance.choice([0, 0, 1, 15])
        work()
    machine.poll(1, 20, 20, 20)
    stored = [line for line in machine.stored if line not in BANNER]
    assert set(stored) == set(written)
    if not crashes:
        assert Counter(stored) == Counter(written)
    assert machine.run(pattern) == []
    assert [line for line in machine.messages.splitlines() if "holding" not in line] == []


def test_rotated_files_are_sent_oldest_first_and_only_if_they_match(machine):
    for line in TIMED[:12]:
        machine.write([line])
        machine.rotate(compress=True)
    machine.write(["new"])
    assert machine.run() == ["new"]
    assert machine.run("*") == TIMED[:12]


def test_positions_are_kept_for_each_topic_and_again_ignores_them(machine):
    machine.write(["a"])
    assert [machine.run(), machine.run()] == [["a"], []]
    assert machine.run(topic="other") == machine.run(again=True) == ["a"]


@pytest.mark.parametrize("lines", [["ok"], BANNER, TIMED], ids=["short", "banner", "timed"])
def test_different_files_with_equal_content_are_all_sent(machine, lines):
    for name in ("a.log", "b.log", "job-2026-01-05.log", "job-2026-01-06.log"):
        machine.write(lines, name)
        assert machine.run() == lines


def test_a_new_file_does_not_inherit_the_position_of_a_deleted_one(machine):
    for name in ("a.log", "b.log", "job-2026-01-05.log", "job-2026-01-06.log"):
        machine.write(["ok"], name)
        assert machine.run() == ["ok"]
        (machine.folder / name).unlink()


def test_moved_and_linked_files_are_not_sent_again(machine):
    machine.write(TIMED[:5])
    (machine.folder / "link.log").symlink_to("app.log")
    assert machine.run() == TIMED[:5]
    (machine.folder / "app.log").rename(machine.folder / "saved.txt")
    machine.write(TIMED[5:6], "saved.txt")
    assert machine.run() == TIMED[5:6]
    (machine.folder / "saved.txt").unlink()
    machine.write(gzip.compress("\n".join(TIMED).encode()), "archive.gz")
    assert machine.run("archive.gz") == TIMED[6:]


def test_a_renamed_file_is_followed_while_its_writer_keeps_it_open(machine):
    machine.write(["a"])
    machine.start()
    machine.poll()
    machine.rotate()
    machine.poll(3600)
    machine.write(["late"], "app.log.1")
    machine.poll()
    assert machine.stored == ["a", "late"]


def test_a_file_that_is_deleted_during_an_outage_is_finished_and_closed(machine):
    machine.write(["a"])
    machine.start()
    machine.tracker.scan(machine.now_s)
    machine.write(["b"])
    (machine.folder / "app.log").unlink()
    machine.poll(3600, 20, 20, 20, 2 * 86_400)
    assert (machine.stored, machine.messages) == (["a", "b"], "")
    assert machine.context.spare_descriptors == 100
    assert machine.store.load_all() == {}


def test_lines_between_copy_and_truncation_do_not_duplicate_the_copy(machine):
    machine.write(TIMED[:50])
    machine.start()
    machine.poll()
    machine.write(TIMED[:50], "app.log.1")
    machine.write(TIMED[50:55])
    machine.poll()
    machine.write(TIMED[55:], mode="wb")
    machine.poll()
    assert (machine.stored, machine.messages) == (TIMED, "")


def test_each_truncation_without_a_copy_is_reported(machine):
    machine.start()
    for line in "abc":
        machine.write([line], mode="wb")
        machine.poll()
    assert machine.stored == list("abc")
    assert machine.messages.count("possible gap") == 2


def test_unacknowledged_lines_of_a_deleted_file_are_reported_once(machine):
    machine.write(["a"])
    machine.start()
    machine.tracker.scan(machine.now_s)
    machine.tracker.read(machine.now_s)
    machine.tracker.save()
    machine.crash()
    (machine.folder / "app.log").unlink()
    machine.start()
    machine.poll(0.25)  # This run crashes before it reports the gap.
    assert machine.run() == []
    assert machine.report.has_failed
    machine.run()
    assert machine.messages.count("the lines after byte 0 are lost") == 1


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le"])
def test_an_unfinished_line_is_sent_again_only_if_it_grows(machine, encoding):
    steps = {"\ufeffa\nhal": ["a", "hal"], "": [], "f\nb": ["half", "b"], "\nc\n": ["c"]}
    for text, expected in steps.items():
        if text:
            machine.write(text.encode(encoding))
        assert machine.run() == expected


def test_following_waits_a_while_for_the_end_of_a_line(machine):
    machine.start()
    for data in (b"hal", b"f\nlast"):
        machine.write(data)
        machine.poll()
    assert machine.stored == ["half"]
    machine.poll(20)
    assert machine.stored == ["half", "last"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_zeros_from_truncation_and_preallocation_are_not_text(machine, encoding):
    machine.write(bytes(3_000_000) + b"after the hole\n", "hole.log")
    assert machine.run() == ["after the hole"]
    for text in ("first\n", "first\nsecond\n"):
        machine.write(text.encode(encoding).ljust(600_000, b"\0"), mode="wb")
        assert machine.run() == [text.split()[-1]]
    assert machine.messages == ""


def test_binary_and_incomplete_files_are_reported_and_the_rest_is_sent(machine):
    packed = gzip.compress("".join(f"{line}\n" for line in TIMED).encode(), 0)
    machine.write(packed[:3000], "cut.gz")
    machine.write(random.Random(1).randbytes(5000), "core")
    assert machine.run("*")[:20] == TIMED[:20]
    assert "core, because it is binary" in machine.messages
    assert "cut.gz: the gzip data is incomplete" in machine.messages
    machine.run("*")
    assert machine.report.has_failed
    machine.write(packed[3000:], "cut.gz")
    machine.run("*")
    assert [line for line in machine.stored if line in TIMED] == TIMED


def drop_capabilities():
    """Make the permissions of files apply to this thread, even for root. See capset(2)."""
    version_3 = 0x20080522
    header, empty_sets = (ctypes.c_uint32 * 2)(version_3, 0), (ctypes.c_uint32 * 6)()
    assert ctypes.CDLL(None).capset(header, empty_sets) == 0


def test_unreadable_files_and_folders_are_reported_and_retried(machine):
    (machine.folder / "private").mkdir()
    machine.write(["a"])
    machine.write(["b"], "private/b.log")

    def ship():
        drop_capabilities()
        machine.start("**/*.log")
        for mode in (0, 0o700):
            for name in ("app.log", "private"):
                (machine.folder / name).chmod(mode)
            machine.poll()
        machine.crash()

    with ThreadPoolExecutor(1) as thread:
        thread.submit(ship).result()
    assert sorted(machine.stored) == ["a", "b"]
    assert machine.messages.count("Permission denied") == 2


@pytest.mark.slow
def test_there_may_be_more_files_than_descriptors(machine):
    for number in range(1000):
        machine.write([number], f"worker-{number}.log")
    machine.start(descriptors=10)
    machine.poll()
    assert sorted(map(int, machine.stored)) == list(range(1000))
    assert machine.context.spare_descriptors == 0


def restore_positions(machine, name):
    shutil.copytree(Path(__file__).with_name(name), machine.state)
    with closing(sqlite3.connect(machine.state / "positions.db")) as database, database:
        database.execute(
            "UPDATE logs SET path = ?, state = replace(state, '/srv/shop', ?)",
            (bytes(machine.folder / "app.log"), str(machine.folder)),
        )


def test_positions_of_format_1_are_resumed(machine):
    restore_positions(machine, "positions_v1")
    machine.write(gzip.compress("".join(f"{x}\n" for x in TIMED[:20]).encode()), "app.log.1.gz")
    machine.write(TIMED[20:])
    assert machine.run() == TIMED[40:]


def test_newer_and_corrupt_positions_get_a_clear_error(machine):
    machine.run()
    with closing(sqlite3.connect(machine.state / "positions.db")) as database:
        database.execute("PRAGMA user_version = 2")
    with pytest.raises(CommandError, match="newer Millstream"):
        machine.run()
    (machine.state / "positions.db").write_text("nonsense" * 100)
    with pytest.raises(CommandError, match="delete it"):
        machine.run()


@pytest.mark.parametrize("follow", [False, True])
@pytest.mark.parametrize("is_removed", [False, True])
def test_a_file_that_is_rewritten_with_the_same_text_is_sent_again(machine, is_removed, follow):
    machine.start()
    ship = machine.poll if follow else machine.run
    for _ in range(4):
        if is_removed:
            (machine.folder / "app.log").unlink(missing_ok=True)
        machine.write(["ERROR backup failed"], mode="wb")
        ship()
        ship()
    machine.write(["appended"])
    ship()
    assert machine.stored == ["ERROR backup failed"] * 4 + ["appended"]
    assert not machine.report.has_failed


def test_rewritten_lines_with_the_same_times_are_not_sent_again(machine):
    for expected in (TIMED, []):
        machine.write(TIMED, mode="wb")
        assert machine.run() == expected


def test_a_scan_in_the_middle_of_an_append_sends_nothing_again(machine):
    machine.start()
    for line in "abc":
        machine.write([])
        machine.poll(0)
        machine.write([line])
        machine.poll()
    assert (machine.stored, machine.messages) == (list("abc"), "")


def test_the_order_of_day_and_month_applies_to_a_whole_file_and_to_later_runs(machine):
    for day in ("02/11", "30/11"):
        machine.write([f"{day}/2026 10:00:00 INFO {'text ' * 200}"] * 300)
    machine.run()
    machine.write(["01/12/2026 10:00:00 INFO b"])
    machine.run()
    assert [time.month for time in machine.times] == [11] * 600 + [12]


def test_a_file_without_years_stays_in_order_whenever_it_was_copied(machine):
    machine.write([f"Jan {day} 15:16:01 web cron[1]: job" for day in range(16, 22)])
    for days in range(8):
        os.utime(machine.folder / "app.log", (machine.now_s - (367 - days) * 86_400,) * 2)
        machine.times.clear()
        machine.run(again=True)
        assert len({time.year for time in machine.times}) == 1


def test_a_future_time_among_other_times_is_reported(machine):
    machine.write(["2150-01-01 00:00:00 INFO a", *TIMED])
    machine.run()
    assert "times in the future" in machine.messages


@pytest.mark.parametrize("pattern", ["*.log", "**/*"])
def test_a_file_that_was_rotated_into_a_subfolder_is_finished(machine, pattern):
    machine.write(["a"])
    machine.run(pattern)
    machine.write(["b"])
    os.renames(machine.folder / "app.log", machine.folder / "old/app.log.1")
    machine.write(["c"])
    assert [machine.run(pattern), machine.run(pattern)] == [["b", "c"], []]
    assert machine.messages == ""


def test_the_same_text_after_copytruncate_is_sent_once_more(machine):
    machine.write(["ok"])
    machine.start()
    machine.poll()
    machine.rotate("copytruncate")
    machine.write(["ok"])
    machine.poll(20, 20, 20, 20)
    assert (machine.stored, machine.messages) == (["ok", "ok"], "")


def text_of(lines):
    return "".join(f"{line}\n" for line in lines).encode()


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize("pattern", ["app.log", "**/*"])
@pytest.mark.parametrize("name", ["saved.txt", "app-before.log", "kept/2026/app.log.1", "saved.gz"])
def test_a_copy_with_any_name_continues_a_truncated_file(machine, name, pattern, is_down):
    machine.write(TIMED[:20])
    machine.start(pattern)
    machine.poll()
    if is_down:
        machine.stop()
    machine.write(TIMED[20:40])
    pack = gzip.compress if name.endswith(".gz") else bytes
    machine.write(pack(text_of(TIMED[:40])), name)
    if not is_down:
        machine.tracker.scan(machine.now_s)
    machine.write(TIMED[40:], mode="wb")
    if is_down:
        machine.start(pattern)
    machine.poll(0.25, 2, 20, 20)
    assert (sorted(machine.stored), machine.messages) == (TIMED, "")
    assert machine.run(pattern) == []


def test_a_file_that_keeps_growing_with_the_same_lines_is_a_log_of_its_own(machine):
    machine.start()
    for line in TIMED[:10]:
        for name in ("app.log", "app-all.log"):
            machine.write([line], name)
        machine.poll(1)
    assert machine.stored.count(TIMED[0]) == 2
    machine.poll()
    assert Counter(machine.stored) == Counter(TIMED[:10] * 2)


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize("dropped", [0, 20])
def test_a_file_that_is_replaced_by_all_or_the_last_of_its_lines_continues(
    machine, dropped, is_down
):
    machine.write(TIMED[:40])
    machine.start()
    machine.poll()
    if is_down:
        machine.stop()
    machine.write(TIMED[dropped:], "new")
    (machine.folder / "new").rename(machine.folder / "app.log")
    if is_down:
        machine.start()
    machine.poll()
    assert (machine.stored, machine.messages) == (TIMED, "")
    assert machine.run() == []


def test_a_hard_link_that_a_later_run_names_is_not_sent_again(machine):
    machine.write(["a"])
    machine.run("app.log")
    os.link(machine.folder / "app.log", machine.folder / "link.txt")
    assert machine.run("link.txt") == []


def test_the_files_that_a_link_has_named_between_two_runs_are_sent(machine):
    link = machine.folder / "current"
    machine.write(["history"], "app-2026-01-01.log")
    for day, line in enumerate("abc", 2):
        machine.write([line], f"app-2026-01-0{day}.log")
        link.unlink(missing_ok=True)
        link.symlink_to(f"app-2026-01-0{day}.log")
        if line != "b":
            machine.run("current")
    assert machine.stored == list("abc")


def test_history_and_other_logs_in_subfolders_are_not_sent_unasked(machine):
    machine.write(["history"], "old/app.log.2")
    machine.write(["a"])
    assert machine.run() == ["a"]
    for name in ("jobs/app.log.1", "archive/app.log", "archive/app.log.1"):
        machine.write(["another log"], name)
    assert machine.run() == []


@pytest.mark.parametrize("copied", [3, 30])
def test_lines_that_were_read_after_the_copy_are_sent_once(machine, copied):
    machine.write(TIMED[:2])
    machine.start()
    machine.poll()
    machine.write(TIMED[2 : copied + 1])
    machine.poll(0)
    machine.write(TIMED[:copied], "app.log.1")
    machine.write(TIMED[copied + 1 :], mode="wb")
    machine.poll()
    assert (machine.stored, machine.messages) == (TIMED, "")


def test_unread_lines_between_copy_and_truncation_are_reported(machine):
    machine.write(TIMED[:20])
    machine.start()
    machine.poll()
    machine.write(TIMED[20:40])
    machine.tracker.scan(machine.now_s)
    machine.write(TIMED[:30], "app.log.1")
    machine.write(TIMED[40:], mode="wb")
    machine.poll()
    assert machine.stored == TIMED[:30] + TIMED[40:]
    assert f"the lines after byte {len(text_of(TIMED[:30]))} are lost" in machine.messages


def test_rotations_that_outran_their_retention_are_reported(machine):
    machine.write(["a"])
    machine.run()
    machine.rotate()
    machine.run()
    for line in "bc":
        machine.write([line])
        machine.rotate()
    for name in ("app.log.2", "app.log.3"):
        (machine.folder / name).unlink()
    assert machine.run() == ["c"]
    assert "possible gap" in machine.messages


def outage_with_deleted_files(machine, limit):
    """Write and delete three files of 2,540 bytes, while nothing is read."""
    machine.start(deleted_bytes_max=limit)
    for start in (0, 20, 40):
        machine.write(TIMED[start : start + 20])
        machine.tracker.scan(machine.now_s)
        (machine.folder / "app.log").unlink()
        for _ in range(4):
            machine.now_s += 11
            machine.tracker.scan(machine.now_s)
    machine.poll(1, 20, 20)


def test_the_space_of_deleted_files_is_reported_and_kept_without_a_limit(machine):
    outage_with_deleted_files(machine, None)
    assert machine.stored == TIMED
    first, second = machine.messages.splitlines()
    assert "1 deleted file open, which keeps 2,540 bytes" in first
    assert "2 deleted files open, which keeps 5,080 bytes" in second
    assert not machine.report.has_failed


def test_the_oldest_deleted_files_are_released_above_the_limit(machine):
    outage_with_deleted_files(machine, 6000)
    assert machine.stored == TIMED[20:]
    assert machine.messages.count("gap: closed the deleted file") == 1
    assert machine.report.has_failed


def test_a_released_file_continues_in_its_compressed_copy(machine):
    machine.write(TIMED)
    machine.start(deleted_bytes_max=0)
    machine.tracker.scan(machine.now_s)
    machine.rotate(compress=True)
    for _ in range(4):
        machine.now_s += 11
        machine.tracker.scan(machine.now_s)
    machine.poll()
    assert (machine.stored, machine.messages) == (TIMED, "")


@pytest.mark.parametrize("compress", [False, True])
@pytest.mark.parametrize("follow", [False, True])
def test_a_line_of_a_container_that_spans_a_rotation_arrives_whole(machine, follow, compress):
    start, line = b"2026-01-05T10:20:30Z stdout ", "Größe".encode()
    machine.write(start + b"F first\n" + start + b"P " + line[:3] + b"\n")
    machine.rotate(compress=compress)
    machine.write(start + b"F " + line[3:] + b"\n")
    machine.start("app.log*", follow=follow)
    machine.poll(20, 2, 20)
    assert machine.stored == ["first", "Größe"]
    assert machine.run("app.log*") == []


@pytest.mark.parametrize("acknowledged", [0, 6, None])
def test_the_pieces_of_a_long_line_share_an_id_across_runs(machine, acknowledged):
    machine.write(b"first\n" + b"green tea," * 230_000)
    machine.start(follow=False)
    machine.tracker.scan(machine.now_s)
    machine.tracker.save()
    while machine.tracker.read(machine.now_s):
        pass
    machine.acknowledge(acknowledged)
    machine.tracker.save()
    machine.write(b"the end\n")
    assert machine.run()[-1].endswith("the end")
    pieces = [entry for entry in machine.entries if entry.value != b"first"]
    assert len({dict(piece.headers)["split_line"] for piece in pieces}) == 1


def test_positions_with_split_ids_are_resumed(machine):
    restore_positions(machine, "positions_v1_split_ids")
    machine.write(text_of(TIMED) + b"green tea," * 230_000 + b"the end\nnext\n")
    assert machine.run()[-1] == "next"
    assert {entry.headers for entry in machine.entries[:-1]} == {
        (("split_line", b"38e9dc491e6eb7f6"),)
    }


def test_a_compressed_file_with_a_reused_inode_does_not_keep_that_position(machine):
    live = machine.folder / "app.log"
    machine.write([*BANNER, "a"])
    machine.run()
    machine.rotate()
    machine.write(BANNER)
    machine.run()
    machine.write(["b"])
    machine.write(gzip.compress(live.read_bytes()), "app.log.1.gz")
    reused = live.rename(machine.folder / "app.log.2.gz")
    machine.write(gzip.compress((machine.folder / "app.log.1").read_bytes()), reused, "wb")
    (machine.folder / "app.log.1").unlink()
    assert machine.run() == ["b"]


def test_positions_with_lost_buffered_lines_report_the_gap(machine):
    restore_positions(machine, "positions_v1_buffered")
    assert machine.run() == []
    assert "acknowledged bytes 0 to 7620; those lines are lost" in machine.messages
