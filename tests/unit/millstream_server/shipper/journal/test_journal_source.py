"""The journal is read through the real journalctl, with a simulated clock and cluster."""

import json
import os
import shutil
import sqlite3
from contextlib import closing
from datetime import UTC
from pathlib import Path

import pytest

from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.invocation.output import Output
from millstream_server.shipper.delivery.options import ShipOptions
from millstream_server.shipper.delivery.report import ShipReport
from millstream_server.shipper.files.context import ShipContext
from millstream_server.shipper.files.store import PositionStore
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
    journal.replace_program(f'case "$*" in *--lines*) exec {journal.command};; esac\n{script}')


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
    wait_until(lambda: (machine.source.read(machine.now_s), machine.pending)[1], "an entry")
    for path in removed:
        path.unlink()
    machine.follow_until(lambda: "possible gap" in machine.messages and "new" in machine.texts)
    assert "lost" not in machine.texts
    assert machine.messages.count("possible gap: a vacuum removed entries") == 1


def test_a_vacuum_of_only_a_users_file_is_reported_unless_it_preceded_the_first_run(
    machine, journal
):
    # journald numbers the entries of all files with one counter, so the other files have holes.
    replace_stream(journal, f"{journal.command} | grep -v removed")
    journal.write("a", "removed", "b")
    assert machine.run() == ["a", "b"]
    assert machine.messages == ""
    journal.write("c", "removed", "d")
    assert machine.run() == ["c", "d"]
    assert machine.messages.count("possible gap: the journal lacks some entries") == 1


def test_a_jump_that_is_still_unchecked_is_checked_at_the_exit(machine, journal, monkeypatch):
    monkeypatch.setattr("millstream_server.shipper.journal.source._JUMP_CHECK_S", float("inf"))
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
    assert "continuing from the start of the journal" in machine.messages


def test_an_invalid_cursor_is_reported_and_the_journal_is_sent_again(machine, journal):
    journal.write("a")
    with closing(PositionStore(machine.state, "logs/01")) as store:
        store.save_cursor("nonsense")
    assert machine.run() == ["a"]
    assert "journalctl rejects the stored cursor 'nonsense'" in machine.messages
    assert machine.run() == []


def test_the_stored_cursor_of_format_1_is_resumed(machine, journal):
    shutil.copytree(GOLDEN, machine.state)
    journal.write("a", "b", "c")
    assert machine.run() == ["c"]
    assert machine.messages == ""


def test_the_positions_of_an_older_version_gain_a_cursor_and_keep_their_format(machine, journal):
    shutil.copytree(GOLDEN.parent.parent / "files/positions_v1", machine.state)
    journal.write("a")
    assert [machine.run(), machine.run()] == [["a"], []]
    with closing(sqlite3.connect(machine.state / "positions.db")) as database:
        assert database.execute("PRAGMA user_version").fetchone() == (1,)
        assert database.execute("SELECT * FROM logs").fetchall()


def test_the_messages_of_the_shipper_are_not_sent(machine, journal):
    journal.time_ms = 4_000_000_000_000
    own = {"MESSAGE": "millstream: gap"}
    journal.write(
        own | {"_PID": os.getpid()}, "a", own | {"_SYSTEMD_UNIT": "millstream-ship.service"}
    )
    assert [machine.run(), machine.run()] == [["a"], []]


def test_an_entry_that_exceeds_a_record_is_split_in_its_place(machine, journal):
    machine.record_bytes_max = 1000
    journal.write("a", "tea " * 2000, "b")
    machine.start()
    machine.read_all()
    machine.acknowledge()
    first, *pieces, last = machine.stored
    messages = [json.loads(line)["MESSAGE"] for line in (first, "".join(pieces), last)]
    assert messages == ["a", "tea " * 2000, "b"]
    assert max(map(len, pieces)) < 1000
    assert {entry.timestamp_ms for entry in machine.entries[1:-1]} == {START_MS + 100}
    assert "are split" in machine.messages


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
