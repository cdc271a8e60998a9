"""The journal is read through the real journalctl, with a simulated clock and cluster."""

import json
import os
import shutil
import sqlite3
from contextlib import closing
from datetime import UTC
from itertools import groupby
from pathlib import Path

import pytest

from millstream.logging.pieces import whole_line
from millstream.logging.split_ids import split_ids_in
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.invocation.output import Output
from millstream_server.shipper.delivery.options import ShipOptions
from millstream_server.shipper.delivery.report import ShipReport
from millstream_server.shipper.files.context import ShipContext
from millstream_server.shipper.files.store import PositionStore
from millstream_server.shipper.journal import journalctl
from millstream_server.shipper.journal.printed_lines import BINARY_BYTES_MAX
from millstream_server.shipper.journal.source import JournalSource
from tests.fakes.journal_folder import START_MS, JournalFolder
from tests.fakes.shipping_machine import Machine
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

GOLDEN = Path(__file__).parent / "positions_v1_journal"


class JournalMachine(Machine):
    source = None

    def start(self, *, follow=False, topic="logs/01", patterns=(), again=False, from_end=False):
        self.crash()
        self.report = ShipReport(Output(stderr=self.stderr))
        options = ShipOptions("logs", None, "web-1", UTC, self.state)
        context = ShipContext(options, patterns, follow, again, self, self.report, 0)
        context.from_end = from_end
        self.store = PositionStore(self.state, topic)
        self.source = JournalSource(context, self.store)

    def crash(self):
        if self.source:
            self.source.save()
            self.source.close()
            self.store.close()
        self.pending, self.source = [], None

    def read_all(self):
        while self.source.read(self.now_s):
            pass

    def follow_until(self, condition):
        def poll():
            self.now_s += 2
            self.read_all()
            self.acknowledge()
            return condition()

        wait_until(poll, "the journal")

    @property
    def texts(self):
        return [json.loads(value)["MESSAGE"] for value in self.stored]

    def run(self, **options):
        """Ship once, and return the new messages."""
        self.stored.clear()
        self.start(**options)
        self.read_all()
        self.acknowledge()
        self.crash()
        return self.texts


@pytest.fixture
def journal(tmp_path, monkeypatch):
    return JournalFolder(tmp_path, monkeypatch)


@pytest.fixture
def machine(tmp_path, journal):
    machine = JournalMachine(tmp_path)
    yield machine
    machine.crash()


def replace_stream(journal, script):
    """Replace the journalctl that prints the entries, but not the lookups."""
    journal.replace_program(f'case "$*" in *--all*) ;; *) exec {journal.command};; esac\n{script}')


def test_each_run_sends_only_the_new_entries_with_their_own_times(machine, journal):
    journal.write("a", '{"time":"2001-01-01T00:00:00Z"}')
    assert len(machine.run()) == 2
    assert [entry.timestamp_ms for entry in machine.entries] == [START_MS, START_MS + 100]
    assert machine.run() == []
    journal.write("c")
    assert machine.run() == ["c"]
    assert len(machine.run(again=True)) == len(machine.run(topic="logs/02")) == 3
    assert machine.messages == ""


def test_the_entries_that_were_not_acknowledged_before_a_crash_are_sent_again(machine, journal):
    journal.write("a")
    machine.run()
    journal.write("b", "c")
    machine.start()
    machine.read_all()
    assert machine.pending
    assert machine.run() == ["b", "c"]


def test_a_stack_trace_is_joined_and_its_cursor_waits_for_its_last_line(machine, journal):
    trace = ["shop.NoStockException: tea", "\tat shop.Cart.pay(Cart.java:3)"]
    journal.write("a", *trace)
    machine.start(follow=True)
    wait_until(lambda: (machine.read_all(), machine.acknowledge(), machine.stored)[2], "an entry")
    assert machine.texts == ["a"]
    assert machine.run() == ["\n".join(trace)]


def test_following_after_a_reboot_also_sends_the_rest_of_the_previous_boot(machine, journal):
    journal.write("a")
    machine.run()
    journal.write("shutting down")
    journal.boot += 1
    journal.write("booted")
    machine.start(follow=True)
    machine.follow_until(lambda: "booted" in machine.texts)
    journal.write("later")
    machine.follow_until(lambda: "later" in machine.texts)
    assert machine.texts == ["a", "shutting down", "booted", "later"]
    machine.crash()
    assert machine.messages == "", "each file has its own sequence, but no entry is missing"


def test_from_end_skips_only_the_entries_before_its_first_run_even_in_an_outage(machine, journal):
    journal.write("old")
    machine.start(topic="logs/", from_end=True)
    journal.write("a")
    assert machine.run(from_end=True) == ["a"]
    journal.write("b")
    assert machine.run(from_end=True) == ["b"]


def test_a_vacuumed_cursor_is_reported_and_no_remaining_entry_is_skipped(machine, journal):
    first = journal.write("a")
    machine.run()
    journal.write("b", "c")
    first.unlink()
    assert machine.run() == ["b", "c"]
    assert machine.run() == []
    assert machine.messages.count("possible gap: the journal no longer has the last entry") == 1


@pytest.mark.parametrize("count", [1, 5])
@pytest.mark.parametrize("clock_change_ms", [0, -60_000])
def test_the_boot_after_a_power_failure_is_sent_although_it_reuses_sequence_numbers(
    machine, journal, count, clock_change_ms
):
    file = journal.write("a", "b")
    synced = file.read_bytes()
    journal.write("lost", "lost", "lost", append_to=file)
    assert len(machine.run()) == 5
    file.write_bytes(synced)
    journal.boot += 1
    journal.time_ms += clock_change_ms
    booting = [f"booting {number}" for number in range(count)]
    journal.write(*booting, append_to=file)
    assert machine.run() == booting
    assert machine.messages.count("possible gap") == 1


def test_a_vacuum_that_overtakes_journalctl_is_reported(machine, journal):
    # journalctl blocks within the first file, and looks for removed files every 1,024 entries.
    removed = [journal.write(*["old " * 100] * 3000), journal.write("lost")]
    journal.write("new")
    machine.start(follow=True)
    wait_until(lambda: (machine.source.read(machine.now_s), machine.entries)[1], "an entry")
    for path in removed:
        path.unlink()
    machine.follow_until(lambda: "possible gap" in machine.messages and "new" in machine.texts)
    assert "lost" not in machine.texts
    assert machine.messages.count("possible gap: a vacuum removed entries") == 1


@pytest.mark.parametrize("next_file", ["system", "user-1001"])
@pytest.mark.parametrize("is_run_between", [False, True])
def test_a_vacuum_of_only_a_users_unread_file_is_reported(
    machine, journal, next_file, is_run_between
):
    journal.log("system", "a")
    machine.run()
    journal.log("user-1000@1", "removed").unlink()
    if is_run_between:
        assert machine.run() == []
    journal.log(next_file, "b")
    assert [machine.run(), machine.run()] == [["b"], []]
    assert machine.messages.count("gap") == 1
    assert "possible gap: the journal lacks some entries" in machine.messages


def test_a_vacuum_of_a_users_last_entries_before_a_reboot_is_reported(machine, journal):
    journal.log("system", "a")
    machine.run()
    journal.log("user-1000@1", "removed").unlink()
    journal.boot += 1
    journal.log("system", "b")
    assert machine.run() == ["b"]
    assert machine.messages.count("possible gap: the journal lacks some entries") == 1


def test_a_vacuum_of_a_users_file_is_reported_during_the_first_run(machine, journal):
    journal.log("system", "a")
    removed = journal.log("user-1000@1", "removed")
    journal.log("system", "b")
    replace_stream(journal, f"rm -f {removed}; exec {journal.command}")
    assert machine.run() == ["a", "b"]
    assert machine.messages.count("possible gap: the journal lacks some entries") == 1


def test_no_gap_is_reported_for_users_files_that_were_read_or_preceded_the_first_run(
    machine, journal
):
    journal.time_ms = 4_000_000_000_000
    journal.log("system", "a")
    journal.log("user-1000@1", "removed").unlink()
    read = journal.log("user-1000@2", "b")
    journal.log("system", "c")
    assert machine.run() == ["a", "b", "c"]
    read.unlink()
    journal.log("user-1000", "d")
    assert machine.run() == ["d"]
    journal.boot += 1
    journal.log("system", "e")
    journal.log("user-1000", "f")
    assert machine.run() == ["e", "f"]
    assert machine.messages == ""


def test_a_move_of_the_journal_from_run_to_var_is_no_gap(machine, journal):
    volatile = journal.write("a")
    machine.start(follow=True)
    machine.follow_until(lambda: machine.texts)
    persistent = journal.move(volatile, "a", first_number=100)
    journal.write("b", append_to=persistent)
    machine.follow_until(lambda: "b" in machine.texts)
    machine.crash()
    assert machine.texts == ["a", "b"]
    assert machine.messages == ""


def test_a_jump_that_is_still_unchecked_is_checked_at_the_exit(machine, journal, monkeypatch):
    monkeypatch.setattr("millstream_server.shipper.journal.reader._JUMP_CHECK_S", float("inf"))
    first = journal.write("a")
    journal.write("b")
    machine.start(follow=True)
    machine.follow_until(lambda: "b" in machine.texts)
    first.unlink()
    machine.crash()
    assert "possible gap" in machine.messages


def test_a_new_journal_is_sent_although_the_clock_was_set_back(machine, journal):
    first = journal.write("a")
    machine.run()
    first.unlink()
    journal.boot, journal.time_ms = 2, START_MS - 60_000
    journal.write("b")
    assert machine.run() == ["b"]
    assert "a journal that is only in memory" in machine.messages


@pytest.mark.parametrize("follow", [False, True])
@pytest.mark.parametrize("storage", ["volatile", "new file", "same file"])
@pytest.mark.parametrize("clock_change_ms", [-1_800_000, 1_800_000])
def test_the_boots_with_a_wrong_clock_and_after_it_are_sent_once(
    machine, journal, follow, storage, clock_change_ms
):
    file = journal.write("a")
    machine.start(follow=follow)

    def ship(*texts):
        if follow:
            machine.stored.clear()
            machine.follow_until(lambda: texts[-1] in machine.texts)
        assert (machine.texts if follow else machine.run()) == list(texts)

    ship("a")
    for change_ms in (clock_change_ms, -clock_change_ms):
        if storage == "volatile":
            file.unlink()
        journal.boot += 1
        journal.time_ms += change_ms
        file = journal.write("booting", append_to=file if storage == "same file" else None)
        ship("booting")
        journal.write("running", append_to=file)
        ship("running")
    assert machine.run() == []
    reports = machine.messages.splitlines()
    assert len(reports) == (2 if storage == "volatile" else 0)
    assert all("a reboot with a journal that is only in memory" in line for line in reports)


@pytest.mark.parametrize("follow", [False, True])
def test_a_clock_that_steps_back_within_a_boot_loses_nothing(machine, journal, follow):
    journal.write("a")
    machine.start(follow=follow)
    machine.follow_until(lambda: machine.texts)
    journal.time_ms -= 3_600_000
    journal.write("b")  # journald begins a new file.
    if follow:
        machine.follow_until(lambda: machine.texts == ["a", "b"])
    journal.write("c")
    assert machine.run() == (["c"] if follow else ["b", "c"])
    assert machine.run() == []
    assert machine.messages == ""


def test_several_boots_between_two_runs_are_sent_in_order_whatever_their_clocks(machine, journal):
    file = journal.write("a")
    machine.run()
    for text in "bcd":
        journal.write(text, append_to=file)
        journal.boot += 1
        journal.time_ms -= 60_000
    assert machine.run() == ["b", "c", "d"]
    assert machine.messages == ""


def test_the_late_entries_of_another_machine_are_sent(machine, journal):
    other = journal.write("other 1")
    journal.boot, journal.time_ms = 2, START_MS + 60_000
    own = journal.write("own 1")
    machine.start(follow=True)
    machine.follow_until(lambda: "own 1" in machine.texts)
    journal.boot, journal.time_ms = 1, START_MS + 100
    journal.write("other 2", append_to=other)
    machine.follow_until(lambda: "other 2" in machine.texts)
    journal.boot = 2
    journal.write("own 2", append_to=own)
    machine.follow_until(lambda: "own 2" in machine.texts)
    assert machine.texts == ["other 1", "own 1", "other 2", "own 2"]
    assert machine.messages == ""


@pytest.mark.parametrize("follow", [False, True])
def test_machines_that_share_a_file_are_all_sent_without_a_gap(machine, journal, follow):
    journal.log("remote")
    machine.start(follow=follow)
    for step, boots in enumerate([(1, 2, 3), (1, 3), (2, 3), (1, 3, 2, 3)]):
        texts = [f"{step}.{number}" for number in range(len(boots))]
        for boot, text in zip(boots, texts, strict=True):
            journal.boot = boot
            journal.log("remote", text)
        if follow:
            machine.stored.clear()
            machine.follow_until(lambda texts=texts: len(machine.texts) >= len(texts))
        assert sorted(machine.texts if follow else machine.run()) == texts
    assert machine.run() == []
    assert machine.messages == ""


@pytest.mark.parametrize("follow", [False, True])
def test_imported_entries_without_a_boot_are_sent_once_whatever_their_times(
    machine, journal, monkeypatch, follow
):
    monkeypatch.setattr("millstream_server.shipper.journal.imports._SCAN_ENTRIES", 3)
    journal.log("system")
    machine.start(follow=follow)

    def ship(*texts):
        if follow:
            machine.stored.clear()
            machine.follow_until(lambda: len(machine.texts) >= len(texts))
        assert sorted(machine.texts if follow else machine.run()) == list(texts)

    journal.boot, journal.uptime_us = None, 0
    file = journal.write(*"abcdefg")
    ship(*"abcdefg")
    journal.time_ms -= 60_000
    journal.write("h")
    journal.write("i", append_to=file)
    journal.boot, journal.uptime_us = 1, None
    journal.write("j", append_to=file)
    ship("h", "i", "j")
    # The last entry gets the boot of its predecessor in the cursor, but not the field.
    journal.write("k", {"MESSAGE": "l", "_BOOT_ID": []}, append_to=file)
    ship("k", "l")
    assert machine.run() == []
    assert len(machine.run(again=True)) == 12
    assert machine.messages == ""


def test_an_import_is_resumed_after_a_crash_and_a_removed_part_is_reported(machine, journal):
    journal.boot = None
    file = journal.log("remote", "a")
    machine.run()
    journal.log("remote", "b")
    machine.start()
    machine.read_all()
    assert [machine.run(), machine.run(), machine.messages] == [["b"], [], ""]
    journal.log("other", "removed").unlink()
    assert journal.log("remote", "c") == file
    assert [machine.run(), machine.run()] == [["c"], []]
    assert machine.messages.count("possible gap") == 1


def test_an_import_that_reuses_its_numbers_after_a_power_failure_is_not_skipped(machine, journal):
    journal.boot = None
    file = journal.write("a")
    synced = file.read_bytes()
    journal.write("lost", "lost", append_to=file)
    machine.run()
    file.write_bytes(synced)
    journal.write("b", append_to=file)
    assert [machine.run(), machine.run()] == [["a", "b"], []]


def test_an_import_is_sent_once_while_another_file_grows(machine, journal):
    own = journal.write("a")
    journal.boot, journal.time_ms = None, START_MS - 3_600_000
    texts = [f"{number} {'text ' * 100}" for number in range(3000)]
    journal.write(*texts)
    machine.start()
    wait_until(lambda: (machine.source.read(machine.now_s), len(machine.entries) > 1)[1], "entries")
    journal.boot, journal.time_ms = 1, START_MS - 3_400_000
    journal.write("b", append_to=own)
    machine.read_all()
    machine.acknowledge()
    assert sorted(machine.texts + machine.run()) == sorted(["a", "b", *texts])


@pytest.mark.parametrize("last_boot", [1, None])
def test_an_upgrade_from_0_6_0_continues_the_entries_without_a_boot(machine, journal, last_boot):
    own = journal.write("old")
    journal.boot = None
    imported = journal.write("old", "old", "old")
    journal.boot = last_boot
    journal.write("last", append_to=own if last_boot else imported)
    with closing(PositionStore(machine.state, "logs/01")) as store:
        store.save_cursor(json.loads(journal.printed()[-1])["__CURSOR"], {})
    journal.boot = 1
    journal.write("a", append_to=own)
    journal.boot = None
    journal.write("b", append_to=imported)
    assert [machine.run(), machine.run()] == [["a", "b"], []]
    assert "no longer has" not in machine.messages


@pytest.mark.parametrize("boot", [2, None])
@pytest.mark.parametrize("is_empty", [False, True])
def test_from_end_sends_all_entries_after_its_start_although_their_clock_is_slow(
    machine, journal, boot, is_empty
):
    journal.write("old")
    journal.boot, journal.time_ms = boot, START_MS - 60_000
    file = None if is_empty else journal.write("old")
    machine.start(topic="logs/", from_end=True)
    journal.write("a", append_to=file)
    assert [machine.run(from_end=True), machine.run(from_end=True)] == [["a"], []]
    assert machine.messages == ""


def test_from_end_sends_an_entry_that_is_written_while_it_looks_up_the_boots(
    machine, journal, monkeypatch
):
    file = journal.write("old")
    boots = journalctl.boots
    with monkeypatch.context() as patch:
        patch.setattr(journalctl, "boots", lambda: journal.write("a", append_to=file) and boots())
        machine.start(topic="logs/", from_end=True)
    assert machine.run(from_end=True) == ["a"]


def test_from_end_skips_the_earlier_boots_but_not_a_later_one_with_a_slow_clock(machine, journal):
    journal.write("older")
    journal.boot += 1
    journal.write("old")
    assert machine.run(from_end=True) == []
    journal.boot += 1
    journal.time_ms -= 60_000
    journal.write("a")
    assert machine.run(from_end=True) == ["a"]
    assert machine.messages == ""


def test_an_invalid_cursor_is_reported_and_the_journal_is_sent_again(machine, journal):
    journal.write("a")
    with closing(PositionStore(machine.state, "logs/01")) as store:
        store.save_cursor("nonsense", {})
    assert machine.run() == ["a"]
    assert "cannot use the stored position ('nonsense' is not a cursor)" in machine.messages
    assert machine.run() == []


def test_the_stored_cursor_of_format_1_is_resumed(machine, journal):
    shutil.copytree(GOLDEN, machine.state)
    journal.write("a", "b", "c")
    assert machine.run() == ["c"]
    assert machine.messages == ""


@pytest.mark.parametrize("from_end", [False, True])
def test_an_upgrade_from_0_6_0_reports_a_boot_that_only_the_clock_puts_before_its_cursor(
    machine, journal, from_end
):
    shutil.copytree(GOLDEN, machine.state)
    journal.write("a", "b", "c")
    journal.boot, journal.time_ms = 7, START_MS - 60_000
    journal.write("earlier, or later with a slow clock")
    journal.boot, journal.time_ms = 8, START_MS + 60_000
    journal.write("later")
    assert [machine.run(from_end=from_end), machine.run()] == [["c", "later"], []]
    [report] = machine.messages.splitlines()
    assert f"possible gap: skipping 1 boot (such as {7:032x})" in report


def test_an_upgrade_from_0_6_0_orders_the_boots_of_one_sequence_without_a_warning(machine, journal):
    file = journal.write("earlier")
    journal.boot += 1
    journal.write("a", append_to=file)
    machine.run()
    with closing(sqlite3.connect(machine.state / "positions.db")) as database:
        database.execute("DROP TABLE journal_boots")
    journal.boot, journal.time_ms = 3, START_MS - 60_000
    journal.write("slow clock", append_to=file)
    assert [machine.run(), machine.run()] == [["slow clock"], []]
    assert machine.messages == ""


def write_two_boots(journal):
    """The golden cursors of the boots are those of "a" and "c"."""
    journal.write("a", "b")
    journal.boot, journal.time_ms = 2, START_MS - 60_000
    journal.write("c", "d")


def test_the_stored_cursors_of_the_boots_are_resumed(machine, journal):
    shutil.copytree(GOLDEN.with_name("positions_v1_journal_boots"), machine.state)
    write_two_boots(journal)
    assert machine.run() == ["d", "b"]
    assert machine.messages == ""


def write_import(journal):
    """The golden cursor of the boot is that of "a", and the one with ``;z=import`` that of "b"."""
    file = journal.write("a", {"MESSAGE": "b", "_BOOT_ID": []})
    journal.set_sequence(file, 7)
    return file


def test_the_stored_cursor_of_an_import_is_resumed(machine, journal):
    shutil.copytree(GOLDEN.with_name("positions_v1_journal_import"), machine.state)
    journal.write("c", {"MESSAGE": "d", "_BOOT_ID": []}, append_to=write_import(journal))
    assert machine.run() == ["c", "d"]
    assert machine.messages == ""


def test_an_interrupted_again_is_continued_in_all_boots(machine, journal):
    write_two_boots(journal)
    everything = machine.run()
    machine.stored.clear()
    machine.entries.clear()
    machine.start(again=True)
    wait_until(lambda: (machine.source.read(machine.now_s), machine.entries)[1], "an entry")
    machine.acknowledge()
    assert machine.texts + machine.run() == everything


def test_an_invalid_cursor_of_a_removed_boot_is_reported_only_once(machine, journal):
    journal.write("a")
    machine.run()
    with closing(PositionStore(machine.state, "logs/01")) as store:
        store.save_cursor(store.acquire_cursor(), {"f" * 32: ["nonsense"]})
    assert [machine.run(), machine.run()] == [["a"], []]
    assert machine.messages.count("cannot use the stored position") == 1


def test_the_positions_of_an_older_version_gain_a_cursor_and_keep_their_format(machine, journal):
    shutil.copytree(GOLDEN.parent.parent / "files/positions_v1", machine.state)
    journal.write("a")
    assert [machine.run(), machine.run()] == [["a"], []]
    with closing(sqlite3.connect(machine.state / "positions.db")) as database:
        assert database.execute("PRAGMA user_version").fetchone() == (1,)
        assert database.execute("SELECT * FROM logs").fetchall()


def test_the_messages_of_the_shipper_are_not_sent_but_others_with_its_process_id_are(
    machine, journal
):
    journal.write("a")
    machine.start()
    machine.report.gap("lost", is_certain=False)
    journal.write(
        {"MESSAGE": machine.messages, "_PID": 900, "CONTAINER_NAME": "ship"},
        {"MESSAGE": "b", "_PID": os.getpid(), "_COMM": "systemd"},
        {"MESSAGE": "sent 1 record", "_SYSTEMD_UNIT": "millstream-ship.service"},
    )
    machine.read_all()
    machine.acknowledge()
    assert machine.texts == ["a", "b"]
    assert machine.run() == []


def joined_entries(machine):
    """Return the stored entries, with the pieces of each split line put together."""
    records = zip(machine.sent_headers, machine.stored, strict=True)
    entries = []
    for ids, group in groupby(records, key=lambda record: split_ids_in(record[0])):
        values = [value.encode() for _, value in group]
        entries += map(json.loads, [whole_line(values, ids)] if ids else values)
    return entries


def test_an_entry_that_exceeds_a_record_is_split_in_its_place(machine, journal):
    machine.record_bytes_max = 1000
    journal.write("a", "tea " * 2000, "b")
    machine.start()
    machine.read_all()
    machine.acknowledge()
    _, *pieces, _ = machine.stored
    messages = [entry["MESSAGE"] for entry in joined_entries(machine)]
    assert messages == ["a", "tea " * 2000, "b"]
    assert max(map(len, pieces)) < 1000
    assert {entry.timestamp_ms for entry in machine.entries[1:-1]} == {START_MS + 100}
    assert "are split" in machine.messages


@pytest.mark.parametrize("is_joined", [False, True])
@pytest.mark.parametrize("word", ['"thé"\t', "\x1b[1mtea "])
def test_the_records_of_a_line_above_1_mib_add_up_to_the_whole_entry(
    machine, journal, is_joined, word
):
    message = word * 200_000
    size = 48_000 if is_joined else len(message)
    *parts, last = (message[at : at + size] for at in range(0, len(message), size))
    fields = {"PRIORITY": "3", "CONTAINER_NAME": "shop"}
    journal.write(*(partial(part) | fields for part in parts), piece(last) | fields)
    machine.start()
    machine.read_all()
    machine.acknowledge()
    # Pieces that take several megabytes in journalctl's output are joined into several entries.
    entries = joined_entries(machine)
    is_whole = "".join(entry["MESSAGE"] for entry in entries) == message
    assert is_whole
    assert all(fields.items() <= entry.items() for entry in entries)
    assert max(len(line.encode()) for line in machine.stored) < machine.record_bytes_max


def piece(text, container="shop", **fields):
    return {"MESSAGE": text, "CONTAINER_ID": container, **fields}


def partial(text, container="shop"):
    return piece(text, container, CONTAINER_PARTIAL_MESSAGE="true")


def test_a_line_is_joined_inside_a_character_and_one_without_an_end_is_sent(machine, journal):
    journal.write(partial(b"caf\xc3"), partial("no end", "cart"), "a", piece(b"\xa9"))
    assert [machine.run(), machine.run()] == [["a", "café", "no end"], []]


@pytest.mark.parametrize(("written", "sent"), [(2, 1), (3, 2), (4, 2), (5, 3), (6, 4)])
def test_a_crash_between_interleaved_pieces_loses_no_line(
    machine, journal, monkeypatch, written, sent
):
    monkeypatch.setattr("millstream_server.shipper.journal.pieces.PIECE_WAIT_S", float("inf"))
    entries = ["a", partial("sh"), "b", partial("ca", "cart"), piece("op"), piece("rt", "cart")]
    file = journal.write(*entries[:written])
    machine.start(follow=True)
    machine.follow_until(lambda: len(machine.texts) >= sent)
    before = machine.texts
    journal.write(*entries[written:], "c", append_to=file)
    after = machine.run()
    assert {"a", "b", "shop", "cart", "c"} <= {*before, *after}
    assert "a" not in after


@pytest.mark.parametrize(
    ("between", "texts"), [([], ["a", "shop"]), (["b"], ["a", "b", "sh", "op"])]
)
def test_a_stop_between_pieces_duplicates_nothing(machine, journal, between, texts):
    file = journal.log("system", "a", partial("sh"), *between)
    machine.start(follow=True)

    def has_read_all():
        machine.read_all()
        # "a" is held until the next whole line has been read.
        return machine.pending and len(machine.entries) >= len(between)

    wait_until(has_read_all, "the entries")
    machine.source.flush()
    machine.acknowledge()
    before = machine.texts
    journal.write(piece("op"), append_to=file)
    assert before + machine.run() == texts


def test_a_followed_line_without_a_last_piece_is_sent_after_a_while(machine, journal):
    journal.write(partial("no end"))
    machine.start(follow=True)
    machine.follow_until(lambda: machine.texts == ["no end"])
    assert machine.run() == []


def fail_after(journal, size, command):
    """Let the journalctl that prints the entries stop after some bytes."""
    entries = journal.command.replace('"$@"', "--output=json")
    replace_stream(journal, f"{entries} | head -c {size}; {command}")


def test_a_journalctl_that_exits_is_reported_and_restarted_after_the_last_entry(machine, journal):
    journal.write("a", "b")
    fail_after(journal, 400, "echo 'Failed to iterate' >&2; exit 1")
    machine.start(follow=True)
    machine.follow_until(lambda: "exited with code 1; retrying" in machine.messages)
    assert "journalctl: Failed to iterate" in machine.messages
    journal.replace_program(f"exec {journal.command}")
    machine.follow_until(lambda: "b" in machine.texts)
    assert machine.texts == ["a", "b"]


def test_a_journalctl_that_is_killed_fails_a_single_run(machine, journal):
    journal.write("a", "b")
    fail_after(journal, 400, "kill -9 $$")
    assert machine.run() == ["a"]
    assert machine.report.has_failed
    assert "killed by signal 9" in machine.messages


def test_a_corrupt_line_of_journalctl_is_a_gap(machine, journal):
    journal.write("a", "b")
    fail_after(journal, 400, "echo")
    assert machine.run() == ["a"]
    assert "millstream: gap: cannot parse an entry" in machine.messages


def test_a_corrupt_line_is_not_also_taken_for_a_vacuum(machine, journal):
    journal.write("a")
    machine.run()
    journal.write("corrupt", "b")
    replace_stream(journal, f"{journal.command} | sed 's/.*corrupt//'")
    assert machine.run() == ["b"]
    assert machine.messages.count("gap") == 1


# systemd 252 prints these.
HINT = "Hint: You are currently not seeing messages from other users and the system."
DENIED = "No journal files were opened due to insufficient permissions."


@pytest.mark.parametrize(
    ("script", "problem"),
    [
        (f"echo '{HINT}' >&2", "group systemd-journal"),
        (f"echo '{DENIED}' >&2; exit 1", "group systemd-journal"),
        ("echo 'No journal files were found.' >&2", "check that systemd-journald runs"),
        ("echo 'Bad message' >&2; exit 1", "exit code 1: Bad message"),
        (None, "cannot run journalctl"),
    ],
)
def test_an_unreadable_journal_stops_ship_unless_it_also_has_files(
    machine, journal, monkeypatch, script, problem
):
    monkeypatch.setenv("PATH", str(journal.program.parent))
    journal.replace_program(script)
    if script is None:
        journal.program.unlink()
    with pytest.raises(CommandError, match=problem):
        machine.start()
    machine.store.close()
    assert machine.run(patterns=["/app.log"]) == []
    assert problem in machine.messages
    assert machine.report.has_failed


def test_a_core_dump_is_truncated_with_a_note_and_its_cursor_is_found_again(machine, journal):
    size = BINARY_BYTES_MAX + 1
    journal.write({"MESSAGE": "dumped core", "COREDUMP": b"\0" + b"a" * (size - 1)})
    machine.start()
    machine.read_all()
    machine.acknowledge()
    assert f"{size} bytes in total]" in "".join(machine.stored)
    assert "truncated after 1 MiB" in machine.messages
    journal.write("restarted")
    assert machine.run() == ["restarted"]
    assert "gap" not in machine.messages
