"""A failover at any step loses no transition, and stored state stays readable."""

import re
from itertools import count
from pathlib import Path
from random import Random

import msgspec
import pytest

from millstream_protocol.errors import ServiceError
from millstream_server.alerts.decisions.line_period import line_period
from millstream_server.alerts.decisions.state import Alert
from millstream_server.alerts.numbers import number_of
from millstream_server.alerts.storage import ledger
from millstream_server.alerts.storage.history_lines import event_in
from millstream_server.alerts.storage.ledger import AlertLedger
from millstream_server.search.standing.windows.model import TimeShifts
from tests.fakes.alert_world import START_MS, Crash, World

pytestmark = pytest.mark.slow

GOLDEN = Path(__file__).parent / "golden"
KINDS = ("threshold", "silence", "new_pattern")
TEXTS = ("Disk is full", "Connection refused", "Payment was declined")


def scenario(kind, seed):
    random = Random(seed)
    has_delays = seed == 3
    world = World(
        kind,
        window_ms=20_000 if has_delays else random.choice([5000, 20_000]),
        group_by=() if kind == "new_pattern" else ("service",),
        baseline_ms=0 if kind == "threshold" else 600_000,
        destinations=("hook", "chat"),
        for_ms=5000 if has_delays and kind != "new_pattern" else 0,
        keep_firing_ms=15_000 if has_delays else 0,
    )
    world.mute(random.choice([0, 20]))
    for _ in range(8):
        world.log(random.randrange(70), random.choice(TEXTS))
    return world


def crash_at(world, step):
    steps = count()

    def before_step():
        if next(steps) == step:
            raise Crash

    world.before_step = before_step


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("kind", KINDS)
def test_a_failover_at_any_step_only_repeats_notifications(kind, seed, monkeypatch):
    monkeypatch.setattr(ledger, "_BATCH_BYTES", 1)
    expected, random = scenario(kind, seed), Random(seed)
    assert expected.run(160)
    for step in count():
        world = scenario(kind, seed)
        crash_at(world, step)
        try:
            world.run(160)
            break
        except Crash:
            # For silence, a longer interruption is an outage.
            after_s = random.choice([0, 5] if kind == "silence" else [0, 5, 90])
            world.fail_over(after_s, compacts=random.random() < 0.5)
        world.now_ms += 5000
        world.decide()
        world.publish()
        world.run(160)
        assert list(dict.fromkeys(world.sent)) == expected.sent, step
        assert set(world.history) == set(expected.history), step


def test_an_interruption_that_is_too_long_to_replay_is_in_the_history():
    world = World()
    world.run(10)
    world.fail_over(7195)
    assert world.run(7210) == []
    assert "no broker evaluated it for 2h" in event_in(world.history[0]).message


def interrupted(kind):
    """Return the world of a golden state, which has a firing that is not yet delivered."""
    group_by = () if kind == "new_pattern" else ("service",)
    world = World(kind, group_by=group_by, baseline_ms=600_000, labels={"team": "shop"})
    world.log(1, "shop")
    world.now_ms = START_MS + (35_000 if kind == "silence" else 5000)
    return world


@pytest.mark.parametrize("kind", KINDS)
def test_the_state_of_version_1_continues_with_the_same_ids(kind):
    world = interrupted(kind)
    world.stored = msgspec.msgpack.decode((GOLDEN / f"state-1-{kind}.bin").read_bytes())
    world.fail_over()
    world.log(36, "shop")
    assert [sent[0] for sent in world.run(35 if kind != "silence" else 40)] == [
        "firing",
        "resolved",
    ]
    lines = (GOLDEN / f"history-1-{kind}.jsonl").read_bytes().splitlines()
    new, old = list(map(event_in, world.history)), list(map(event_in, lines))
    for event in (new[0], old[0]):
        assert event.lines_since_ms <= START_MS + 1000 < event.lines_until_ms
    for event in (*new, *old):  # An old line has no period, so the reader estimates its start.
        event.ClearField("lines_since_ms")
    assert new == old


def test_a_stored_alert_keeps_the_period_of_its_long_spans():
    alert = msgspec.msgpack.decode((GOLDEN / "alert-1-shifts.bin").read_bytes(), type=Alert)
    assert alert.shifts == TimeShifts(later_ms=3_600_000, earlier_ms=90_000)
    event = event_in((GOLDEN / "history-1-shifts.jsonl").read_bytes())
    period = line_period(World().rule, alert, START_MS, is_open=False)
    assert period == (event.lines_since_ms, event.lines_until_ms)
    assert period == (START_MS - 3_630_000, START_MS + 90_000)


def with_delays():
    """Return the world of a golden state at second 100. One group is pending, one is kept firing,
    and one has a reminder that is not yet delivered."""
    world = World(group_by=("service",), for_ms=20_000, keep_firing_ms=60_000, remind_ms=75_000)
    for time_s in (1, 26, 51, 76, 101):
        world.log(time_s, "reminded")
    world.log(41, "kept")
    world.log(91, "pending")
    return world


def test_a_stored_state_continues_its_delays_and_reminders():
    expected = with_delays()
    expected.run(95)
    before = len(expected.sent)
    assert expected.run(200) == [
        ("firing", "reminded", 100),
        ("firing", "pending", 115),
        ("resolved", "kept", 135),
        ("firing", "reminded", 175),
        ("resolved", "pending", 185),
        ("resolved", "reminded", 195),
    ]
    world = with_delays()
    world.stored = msgspec.msgpack.decode((GOLDEN / "state-1-delays.bin").read_bytes())
    world.fail_over(100)
    assert [event.is_reminder for event in world.ledger.events.values()] == [True]
    world.run(200)
    assert world.sent == expected.sent[before:]


@pytest.mark.parametrize("kind", KINDS)
def test_a_rule_without_delays_stores_none_of_their_fields(kind):
    world = scenario(kind, 0)
    world.run(160)
    stored = b"".join(value or b"" for _, value in world.stored)
    assert not re.search(rb"pending|absent|remind|for_ms|keep_firing", stored)


def test_a_newer_format_is_an_error_and_an_unknown_key_is_skipped():
    restore = World().ledger.restore
    restore([(b"other/1", b"\x09")])
    with pytest.raises(ServiceError, match="newer format"):
        restore([(b"rule/1", b"\x02\x80")])


def test_a_field_that_disappears_with_its_parser_during_a_failover_resolves_nothing():
    world = World()
    world.parser_fields = {"ms"}
    world.log(1)
    assert [sent[0] for sent in world.run(10)] == ["firing"]
    world.fail_over()
    world.parser_fields = set()
    world.unseen_fields = {"ms"}
    assert [sent[:2] for sent in world.run(600)][-1] == ("firing", "failure")
    assert "resolved" not in [sent.status for sent in world.sent]
    assert world.state() == "FAILING"


def test_a_stored_state_remembers_the_fields_of_parsers():
    world = World()
    world.stored = msgspec.msgpack.decode((GOLDEN / "state-1-parser_fields.bin").read_bytes())
    world.unseen_fields = {"ms"}
    world.fail_over()
    assert [sent[:2] for sent in world.run(600)][-1] == ("firing", "failure")
    assert "resolved" not in [sent.status for sent in world.sent]
    assert world.state() == "FAILING"


@pytest.mark.parametrize(("checksum", "state"), [(7, "OK"), (8, "FAILING")])
def test_a_stored_state_shows_whether_the_parsers_have_changed(checksum, state):
    world = World()
    world.stored = msgspec.msgpack.decode((GOLDEN / "state-1-parsers_checksum.bin").read_bytes())
    world.parser_fields = {"ms"}
    world.unseen_fields = {"ms"}
    world.parsers_checksum = checksum
    world.suppliers_checksum = 3  # The stored state precedes this number.
    world.fail_over()
    assert ("resolved" in [sent[0] for sent in world.run(600)]) == (state == "OK")
    assert world.state() == state


@pytest.mark.parametrize(("unseen", "state"), [({"ms"}, "UNKNOWN"), (set(), "OK")])
def test_a_rule_stays_unknown_after_a_failover_until_a_line_has_its_field(unseen, state):
    world = World(query="ms>2")
    world.stored = msgspec.msgpack.decode((GOLDEN / "state-1-missing_fields.bin").read_bytes())
    world.fail_over()
    world.run(20)
    world.machine.state.note_missing_fields(set(), unseen)
    assert world.state() == state


def test_a_quiet_rule_fails_while_a_changed_parser_lacks_a_field_that_lines_had():
    world = World()
    world.parser_fields = {"ms"}
    world.run(10)
    world.fail_over()
    world.unseen_fields = {"ms"}
    world.parsers_checksum = 7  # An unrelated parser has changed.
    assert world.run(100) == []
    world.parsers_checksum = world.suppliers_checksum = 8
    assert world.run(600) == [("firing", "failure", 135)]
    world.unseen_fields = set()
    assert world.run(700) == [("resolved", "failure", 605)]


def test_a_change_of_the_parsers_does_not_affect_a_field_that_no_line_has_had():
    world = World()
    world.parser_fields = {"ms"}
    world.unseen_fields = {"ms"}
    world.run(10)
    world.parsers_checksum = world.suppliers_checksum = 8
    assert world.run(600) == []
    assert world.state() == "OK"


def test_the_stored_clocks_and_backlogs_are_restored_and_written_again():
    stored = (b"checkpoint", (GOLDEN / "checkpoint-1-arrivals.bin").read_bytes())
    ledger = AlertLedger(5000)
    ledger.restore([stored])
    [clock], [backlog] = ledger.arrivals[bytes(16)].clocks, ledger.arrivals[bytes(16)].judged
    assert (clock.lines.has(5000, 3_600_000), clock.seen_ms) == (True, 2000)
    assert (backlog.last_arrival_ms, backlog.lag_max_ms) == (20, 80_000)
    successor = AlertLedger(5000)
    successor.restore(ledger.take_write().batches[0])
    assert successor.arrivals == ledger.arrivals


def with_failed_requests():
    """Return the world of a golden state at second 15. An exception has a firing that is not yet
    delivered, its access line is a consequence, and a further error waits."""
    world = World("new_pattern", baseline_ms=600_000)
    world.log(1, "KeyError @ api.py:pay", trace_id="a1" * 16)
    world.log(1, "GET /pay", trace_id="a1" * 16)
    world.log(11, "Disk is full", trace_id="b2" * 16)
    world.log(101, "GET /pay", trace_id="c3" * 16)
    return world


def test_a_stored_state_keeps_its_waiting_errors_and_consequences():
    expected = with_failed_requests()
    fired = [time_s for status, _, time_s in expected.run(200) if status == "firing"]
    assert fired == [15, 25, 115]
    world = with_failed_requests()
    world.stored = msgspec.msgpack.decode((GOLDEN / "state-1-undecided.bin").read_bytes())
    world.fail_over(15)
    [event] = world.ledger.events.values()
    assert [line.offset for line in event.alert.consequences] == [1]
    world.run(200)
    assert world.sent == expected.sent
    stored = event_in((GOLDEN / "history-1-exception.jsonl").read_bytes())
    assert stored == event_in(world.history[0])
    assert stored.group == {"pattern": "KeyError @ api.py:pay"}


def with_periods():
    """Return the world of a golden state at second 45. A read has stalled since second 5, and the
    available lines exceed the threshold in three separate periods."""
    world = World(window_ms=5000, for_ms=120_000)
    for time_s in (1, 21, 41):
        world.log(time_s)
    world.read_ms = range(START_MS + 5001)
    return world


def test_a_stored_state_keeps_the_separate_periods_of_a_pending_group():
    expected = with_periods()
    expected.run(45)
    world = with_periods()
    world.stored = msgspec.msgpack.decode((GOLDEN / "state-1-periods.bin").read_bytes())
    world.fail_over(45)
    assert world.machine.state.pending == expected.machine.state.pending
    assert world.machine.state.pending[()].between_ms == ((START_MS + 25_000,) * 2,)


def with_former_consequence():
    """Return the world of a golden state at second 105. A message that was a consequence waits
    again, because the known exception of its request has yet to arrive."""
    world = World("new_pattern", baseline_ms=600_000)
    for time_s in (1, 101):
        world.log(time_s, "Payment failed", trace_id=f"{time_s:032}")
        world.log(time_s, "KeyError @ api.py:pay", trace_id=f"{time_s:032}", late_s=6)
    return world


def test_a_stored_state_remembers_that_a_waiting_error_was_a_consequence():
    world = with_former_consequence()
    world.stored = msgspec.msgpack.decode((GOLDEN / "state-1-was_consequence.bin").read_bytes())
    world.fail_over(105)
    assert [each.was_consequence for each in world.machine.state.undecided.values()] == [True]
    assert world.run(200) == []


def with_exact_values():
    """Return the world of a golden state at second 5. A sum over the elements of an array has a
    firing that is not yet delivered. The sum and the threshold have the same nearest double."""
    return World(
        group_by=("items.sku", "items.size"),
        statistic="sum(items.price)",
        above=float(2**53 + 3),
        exact_above=str(2**53 + 3),
    )


def test_a_stored_state_and_its_history_keep_all_digits_and_the_paired_query():
    world = with_exact_values()
    world.stored = msgspec.msgpack.decode((GOLDEN / "state-1-exact_values.bin").read_bytes())
    world.fail_over(5)
    state = world.machine.state
    [alert] = state.alerts.values()
    assert (state.rule.threshold, number_of(alert)) == (2**53 + 3, 2**53 + 5)
    assert alert.has_overlaps
    world.publish()
    stored = event_in((GOLDEN / "history-1-exact_values.jsonl").read_bytes())
    assert (stored.value, stored.exact_value) == (2**53 + 4, str(2**53 + 5))
    assert stored.query == 'paired=<"items.sku===tea items.size===large">'
    assert list(map(event_in, world.history)) == [stored]
