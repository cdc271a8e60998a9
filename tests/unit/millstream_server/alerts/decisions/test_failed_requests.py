"""A rule for new patterns notifies once for a failed request, and loses no failure by waiting."""

import json
from itertools import permutations, product
from pathlib import Path

import pytest

from millstream_server.alerts.decisions import new_pattern
from millstream_server.alerts.decisions.backlogs import BacklogReplay, ReplayOutcome
from millstream_server.alerts.decisions.erased_groups import MatchingGroups
from millstream_server.alerts.decisions.machine import RuleMachine, initial_state
from millstream_server.alerts.storage.history_lines import event_in
from millstream_server.alerts.storage.records import encode
from millstream_server.logs.patterns.causes import TraceError, causes_among, kind_of
from millstream_server.logs.patterns.novelty import pattern_id
from millstream_server.logs.patterns.signatures import Signature, signature_of
from millstream_server.search.standing.arrivals.ranges import ArrivalRange
from millstream_server.search.standing.windows.model import WindowGap
from tests.fakes.alert_world import START_MS, STEP_MS, World
from tests.unit.millstream_server.logs.patterns.test_causes import CHAINS, IN_API, IN_SHOP, chain_of
from tests.unit.millstream_server.logs.patterns.test_signatures import line_of

INCIDENTS = Path(__file__).parents[2] / "logs/patterns/incidents"
BUG = "KeyError @ api.py:pay"
OTHER_BUG = "ValueError @ api.py:audit"
WRAPPED = f"PaymentError @ api.py:checkout < {BUG}"
ACCESS = '<*> - "GET /pay HTTP/<*>" <*>'
SEND = "GET /pay http send"
DECLINED = "Payment was declined"
FULL = "Disk is full"
RESPONDED = "Responded"
TASK = "run task"
IN_DJANGO = "Internal Server Error: <*>"
NOT_FOUND = IN_API.replace("5xx", "4xx")
#: The span and the access line of some routes of Django.
ROUTES = {
    f"GET {name}/<int:order>": f'"GET /{name}/<*>" <*>'
    for name in ("cart", "refund", "voucher", "wishlist", "alpha", "bravo", "charlie")
}
TEXTS = {
    pattern_id(Signature(level, text)): text
    for level in ("ERROR", "CRITICAL", "WARNING", "")
    for text in (BUG, OTHER_BUG, WRAPPED, ACCESS, SEND, DECLINED, FULL, RESPONDED, TASK)
} | {
    pattern_id(Signature("ERROR", text)): text
    for text in (IN_DJANGO, NOT_FOUND, *ROUTES, *ROUTES.values(), *(each[-1] for each in CHAINS))
}


class Requests(World):
    def __init__(self, **fields):
        super().__init__("new_pattern", **{"baseline_ms": 3_600_000} | fields)
        self.fired = []

    def fail(self, time_s, *texts, trace_id=None, **options):
        trace_id = f"{time_s + 10**6:032x}" if trace_id is None else trace_id
        for text in texts:
            self.log(time_s, text, trace_id=trace_id, **options)

    def publish(self):
        events = self.ledger.events.values()
        self.fired += [each for each in events if each.status == "firing" and each.destinations]
        super().publish()

    def notified(self, until_s):
        """Return the pattern and the consequences of each further firing until a time."""
        self.run(until_s)
        fired, self.fired = self.fired, []
        return sorted((TEXTS[each.alert.labels[0]], self.texts(each.alert)) for each in fired)

    def texts(self, alert):
        return sorted(self.traces.lines[line.offset][-1][-1] for line in alert.consequences)

    def backtest(self, until_s):
        machine = RuleMachine(initial_state(self.rule), STEP_MS, past_step_ms=STEP_MS)
        list(machine.advance(self, START_MS + until_s * 1000, self.traces))
        fired = (each.alert for each in machine.events if each.status == "firing")
        return sorted((TEXTS[alert.labels[0]], self.texts(alert)) for alert in fired)


@pytest.mark.parametrize("window_s", [5, 30])
@pytest.mark.parametrize("delays_s", list(permutations([0, 5, 10])))
@pytest.mark.parametrize("failover_s", [None, 5, 10, 15])
def test_an_exception_notifies_once_in_any_order_of_arrival(delays_s, failover_s, window_s):
    world = Requests(window_ms=window_s * 1000)
    for text, late_s in zip((BUG, ACCESS, SEND), delays_s, strict=True):
        world.fail(1, text, late_s=late_s)
    world.fail(1, BUG, level="CRITICAL", late_s=5)
    if failover_s:
        world.run(failover_s)
        world.fail_over(compacts=True)
    assert world.notified(200) == world.backtest(200) == [(BUG, [ACCESS, SEND])]


def test_the_spellings_of_a_trace_id_are_one_trace():
    world = Requests()
    world.fail(1, BUG, trace_id="0" * 16 + "a1b2c3d4e5f60718")
    world.fail(1, ACCESS, trace_id="A1B2C3D4E5F60718")
    assert world.notified(60) == [(BUG, [ACCESS])]


def test_two_bugs_in_one_request_are_two_notifications():
    world = Requests()
    world.fail(1, BUG, OTHER_BUG, ACCESS)
    assert world.notified(60) == [(BUG, [ACCESS]), (OTHER_BUG, [ACCESS])]


@pytest.mark.parametrize(
    ("late_s", "expected"), [(0, (WRAPPED, [BUG])), (5, (WRAPPED, [BUG])), (25, (BUG, []))]
)
def test_an_exception_that_is_raised_from_a_logged_one_is_the_same_bug(late_s, expected):
    world = Requests()
    world.fail(1, BUG)
    world.fail(1, WRAPPED, late_s=late_s)
    assert world.notified(100) == [expected]


def test_a_former_cause_notifies_once_it_occurs_alone():
    world = Requests()
    world.fail(1, BUG, WRAPPED)
    world.fail(101, BUG)
    assert world.notified(100) == [(WRAPPED, [BUG])]
    assert world.notified(200) == [(BUG, [])]


@pytest.mark.parametrize("source", ["fastapi", "django", "flask", "celery"])
@pytest.mark.parametrize("spans_late_s", [0, 6])
def test_each_failed_request_of_a_real_framework_notifies_once(source, spans_late_s):
    world = Requests()
    cases = json.loads((INCIDENTS / f"{source}.json").read_text())
    for number, (case, values) in enumerate(cases.items()):
        for time_s, value in product(range(60 * number + 1, 60 * number + 4), values):
            level, text = signature_of(line_of(value))
            late_s = spans_late_s if "duration_ms" in value else 0
            trace_id = value.get("trace_id") and f"{value['trace_id'][:24]}{time_s:08}"
            world.log(time_s, text, level=level, trace_id=trace_id or "", late_s=late_s)
        world.run(60 * number + 60)
        assert len(world.fired) == number + 1, case


def log_chain(world, case, missing, delays_s):
    spans_late_s = dict(zip(("api", "shop", "stock"), delays_s, strict=True))
    for at_ms, value in chain_of(case, missing):
        level, text = signature_of(line_of(value))
        span, status = value.get("span_kind", ""), str(value.get("status", ""))
        late_s = spans_late_s[value["service"]] if span else 0
        fields = {"trace_id": value["trace_id"], "span": span, "status": status}
        world.log(1 + at_ms / 1000, text, level=level, late_s=late_s, **fields)


@pytest.mark.parametrize(("case", "missing", "origin"), CHAINS)
@pytest.mark.parametrize("delays_s", [(0, 0, 0), (5, 5, 5), *permutations([0, 5, 10])])
def test_a_failure_in_a_chain_of_services_notifies_for_its_origin(case, missing, origin, delays_s):
    """Each service exports its spans at another time."""
    world = Requests()
    log_chain(world, case, missing, delays_s)
    assert [text for text, _ in world.notified(200)] == [origin]
    assert [text for text, _ in world.backtest(200)] == [origin]


def test_a_request_with_more_errors_than_a_notification_lists_notifies_once(monkeypatch):
    monkeypatch.setattr(new_pattern, "CONSEQUENCES_MAX", 1)
    world = Requests()
    world.fail(1, DECLINED, ACCESS, SEND)
    assert [text for text, _ in world.notified(200)] == [DECLINED]


def test_the_exception_of_a_caller_notifies_once_it_occurs_alone():
    world = Requests()
    for time_s in range(1, 400, 7):
        world.fail(time_s, BUG, IN_SHOP, IN_API)
    world.fail(201, IN_API)
    assert world.notified(200) == [(BUG, [IN_SHOP, IN_API])]
    assert world.notified(400) == [(IN_API, [])]


def test_a_bug_still_notifies_after_the_exception_of_its_caller_has():
    world = Requests()
    world.fail(1, IN_API)
    world.fail(1, BUG, late_s=25)
    assert world.notified(100) == [(BUG, [IN_API]), (IN_API, [])]


@pytest.mark.parametrize("first_s", [-500, 1], ids=["known", "firing"])
@pytest.mark.parametrize("reports", [[IN_API], [IN_SHOP, IN_API]])
def test_a_handled_exception_does_not_hide_a_new_error_response(first_s, reports):
    world = Requests()
    world.fail(first_s, BUG)
    world.notified(200)
    world.fail(201, BUG, ACCESS, *reports)
    assert [text for text, _ in world.notified(400)] == reports


def test_a_rejected_call_is_a_second_bug_beside_a_tolerated_one():
    world = Requests()
    world.fail(1, BUG, NOT_FOUND, span="server")
    assert world.notified(60) == [(BUG, []), (NOT_FOUND, [])]


@pytest.mark.parametrize("delays_s", [(0, 0, 0), *permutations([0, 5, 10])])
def test_a_known_bug_does_not_notify_through_a_new_caller(delays_s):
    world = Requests()
    world.fail(-500, CHAINS[0][-1], span="server")
    log_chain(world, "raised", (), delays_s)
    assert world.notified(100) == []
    world.fail(101, IN_API, span="server")
    assert world.notified(200) == [(IN_API, [])]


def fail_in_django(world, time_s, route):
    world.fail(time_s, IN_DJANGO, ROUTES[route], status="500")
    world.fail(time_s, route, span="server", status="500", late_s=5)


def test_each_new_route_notifies_under_the_name_of_its_span():
    world = Requests()
    for number, route in enumerate(ROUTES):
        fail_in_django(world, 60 * number + 1, route)
        assert [text for text, _ in world.notified(60 * number + 60)] == [route]


@pytest.mark.parametrize("time_s", range(2, 20))
def test_the_line_of_another_request_does_not_notify_in_place_of_a_new_route(time_s):
    world = Requests()
    known, new, *_ = ROUTES
    world.fail(-500, known, ROUTES[known])
    fail_in_django(world, 1, known)
    fail_in_django(world, time_s, new)
    assert [text for text, _ in world.notified(200)] == [new, IN_DJANGO]


@pytest.mark.parametrize(("cause", "span"), [(DECLINED, ""), (TASK, "server")])
@pytest.mark.parametrize("late_s", [0, 25])
def test_the_consequence_of_an_error_without_an_exception_notifies_once_it_is_alone(
    cause, span, late_s
):
    world = Requests()
    for time_s in (1, 8, 200):
        world.fail(time_s, cause, span=span)
        world.fail(time_s, SEND, span="internal", late_s=late_s)
    assert [text for text, _ in world.notified(300)] == [cause]
    world.fail(301, SEND, span="internal")
    assert world.notified(400) == [(SEND, [])]


def test_a_message_that_requests_survive_does_not_explain_a_former_consequence():
    world = Requests()
    world.fail(1, BUG, ACCESS)
    for time_s in range(-500, 300, 7):
        world.fail(time_s, FULL, trace_id=f"{time_s + 1000:032}")
    world.fail(201, FULL, ACCESS)
    assert world.notified(300) == [(ACCESS, [FULL]), (BUG, [ACCESS])]


def test_a_flood_without_an_exception_notifies_once():
    world = Requests()
    world.traces.groups_max = 41
    for time_s in range(1, 300):
        world.fail(time_s, ACCESS, DECLINED)
    assert world.notified(500) == [(DECLINED, [ACCESS])]


def test_an_exception_that_is_raised_from_a_known_one_notifies():
    world = Requests()
    world.fail(-500, BUG)
    world.fail(1, BUG, WRAPPED)
    assert world.notified(60) == [(WRAPPED, [BUG])]


@pytest.mark.parametrize("late_s", [0, 5, 25])
def test_a_request_without_an_exception_notifies_once(late_s):
    world = Requests()
    world.fail(1, ACCESS, DECLINED)
    world.fail(1, SEND, late_s=late_s)
    listed = [ACCESS, SEND] if late_s < 10 else [ACCESS]
    assert world.notified(100) == [(DECLINED, listed)]


@pytest.mark.parametrize("count", [2, 3, 4])
@pytest.mark.parametrize("is_reversed", [False, True])
def test_the_error_that_notifies_is_the_problem_of_a_listing(count, is_reversed):
    lines = [(ACCESS, "", ""), (RESPONDED, "", "500"), (TASK, "consumer", ""), (FULL, "", "error")]
    world, errors = Requests(), []
    for time_s, (text, span, status) in enumerate(lines[:count][:: -1 if is_reversed else 1], 1):
        world.fail(time_s, text, trace_id="a1" * 16, span=span, status=status)
        kind = kind_of(status, span)
        errors.append(TraceError(Signature("ERROR", text), time_s, kind))
    [problem] = set(causes_among(errors).values())
    [(notified, _)] = world.notified(60)
    expected = ACCESS if (count, is_reversed) == (2, False) else lines[count - 1][0]
    assert notified == problem.text == expected


def test_two_failures_with_the_same_access_line_are_two_notifications():
    world = Requests()
    world.fail(1, ACCESS, DECLINED)
    world.fail(2, ACCESS, FULL)
    assert world.notified(60) == [(FULL, [ACCESS]), (DECLINED, [ACCESS])]


@pytest.mark.parametrize("first_s", [-500, 1])
def test_a_known_or_firing_access_line_does_not_hide_a_new_error(first_s):
    world = Requests()
    world.fail(first_s, ACCESS)
    world.notified(20)
    world.fail(21, ACCESS, DECLINED)
    assert world.notified(60) == [(DECLINED, [ACCESS])]


@pytest.mark.parametrize(
    ("text", "options"),
    [
        (BUG, {"trace_id": ""}),
        (ACCESS, {"trace_id": ""}),
        (ACCESS, {"trace_id": "0" * 32}),
        (FULL, {"level": "WARNING"}),
    ],
)
def test_only_an_error_with_a_trace_id_waits(text, options):
    world = Requests()
    world.fail(1, text, **options)
    assert world.notified(5) == [(text, [])]


@pytest.mark.parametrize("trace_id", [None, ""])
@pytest.mark.parametrize("late_s", [0, 50])
@pytest.mark.parametrize("has_failover", [False, True])
def test_a_former_consequence_notifies_once_it_occurs_alone(trace_id, late_s, has_failover):
    world = Requests()
    for time_s in range(1, 700, 7):
        world.fail(time_s, ACCESS)
        world.fail(time_s, BUG, late_s=6)
    assert world.notified(400) == [(BUG, [ACCESS])]
    if has_failover:
        world.fail_over()
    world.fail(501, ACCESS, trace_id=trace_id, late_s=late_s)
    world.fail(900, ACCESS)
    assert world.notified(1000) == [(ACCESS, [])]
    assert world.backtest(1000) == [(ACCESS, []), (BUG, [ACCESS])]


def test_a_consequence_of_a_known_exception_is_silent_and_leaves_the_state_with_the_baseline():
    world = Requests(baseline_ms=120_000)
    for time_s in (-20, -19, -18):
        world.fail(time_s, BUG, SEND)
    world.fail(1, BUG, ACCESS)
    assert (world.notified(60), len(world.machine.state.undecided)) == ([], 1)
    assert (world.notified(300), world.machine.state.undecided) == ([], {})


@pytest.mark.parametrize("first_s", [-500, 1], ids=["known", "firing"])
@pytest.mark.parametrize("every_s", [7, 1000])
@pytest.mark.parametrize("has_failover", [False, True])
def test_a_handled_exception_does_not_hide_a_new_message(first_s, every_s, has_failover):
    world = Requests()
    for time_s in range(first_s, 400, every_s):
        world.fail(time_s, BUG)
    world.notified(200)
    world.fail(201, BUG, DECLINED, ACCESS)
    if has_failover:
        world.run(205)
        world.fail_over()
    assert world.notified(400) == [(DECLINED, [ACCESS])]


@pytest.mark.parametrize("first_s", [-500, 1], ids=["known", "firing"])
def test_an_exception_that_requests_survive_does_not_hide_a_new_status(first_s):
    world = Requests()
    for time_s in range(first_s, 400, 7):
        world.fail(time_s, BUG)
    world.notified(200)
    for time_s in range(201, 400, 7):
        world.fail(time_s, BUG, ACCESS, SEND, trace_id=f"{time_s:032x}")
    assert world.notified(400) == [(ACCESS, [SEND])]


@pytest.mark.parametrize("span", ["", "server", "internal"])
@pytest.mark.parametrize("requests", [1, 5])
@pytest.mark.parametrize("handled_in", ["", "client"])
def test_a_known_exception_of_a_quiet_service_does_not_hide_a_new_status(
    span, requests, handled_in
):
    world = Requests()
    world.fail(-500, BUG)
    for time_s in range(1, 1 + requests):
        world.fail(time_s, BUG, span=handled_in)
        world.fail(time_s, ACCESS, span=span)
    assert world.notified(400) == world.backtest(400) == [(ACCESS, [])]


def test_new_failures_beside_a_known_exception_do_not_explain_each_other():
    world = Requests()
    world.fail(-500, BUG)
    for time_s in range(1, 9):
        world.fail(time_s, BUG, ACCESS if time_s % 2 else SEND)
    assert world.notified(400) == [(ACCESS, []), (SEND, [])]


def test_the_failed_span_of_a_handled_call_does_not_make_its_exception_fatal():
    world = Requests()
    for time_s in range(-500, 10, 3):
        world.fail(time_s, BUG)
        world.fail(time_s, TASK, span="client")
    world.fail(1, ACCESS)
    assert world.notified(100) == [(ACCESS, [TASK])]


@pytest.mark.parametrize("has_caller", [False, True])
def test_a_known_exception_explains_only_the_request_that_it_has_ended(has_caller):
    world = Requests()
    world.fail(-500, BUG)
    world.fail(1, BUG, span="server")
    world.fail(1, ACCESS, span="server" if has_caller else "")
    assert world.notified(400) == ([(ACCESS, [])] if has_caller else [])


@pytest.mark.parametrize("late_s", [0, 6])
def test_an_exception_that_reaches_a_further_route_stays_one_notification(late_s):
    world = Requests()
    for time_s in range(1, 300, 2):
        world.fail(
            time_s, SEND if time_s < 200 else ACCESS, late_s=late_s, trace_id=f"{time_s:032}"
        )
        world.fail(time_s + 2, BUG, trace_id=f"{time_s:032}")
    assert world.notified(400) == [(BUG, [SEND])]


def test_a_message_that_accompanies_a_new_exception_stays_its_consequence():
    world = Requests()
    for time_s in range(1, 300, 7):
        world.fail(time_s, DECLINED)
        world.fail(time_s, BUG, late_s=6)
    assert world.notified(400) == world.backtest(400) == [(BUG, [DECLINED])]


@pytest.mark.parametrize("first", [BUG, FULL])
def test_a_later_failure_of_a_long_job_notifies_but_its_span_does_not(first):
    world = Requests(window_ms=300_000)
    world.fail(1, first, trace_id="a1" * 16)
    world.fail(41, TASK, trace_id="a1" * 16, span="consumer")
    world.fail(81, DECLINED, trace_id="a1" * 16)
    assert world.notified(80) == [(first, [])]
    assert [text for text, _ in world.notified(200)] == [DECLINED]


def test_an_exception_that_is_no_error_explains_nothing():
    world = Requests()
    world.fail(-500, BUG, level="WARNING")
    world.fail(1, BUG, level="WARNING")
    world.fail(1, ACCESS)
    assert world.notified(60) == [(ACCESS, [])]


def test_an_exception_still_notifies_after_its_consequence_has():
    world = Requests()
    world.fail(1, ACCESS)
    world.fail(1, BUG, late_s=25)
    assert world.notified(60) == [(ACCESS, []), (BUG, [ACCESS])]


@pytest.mark.parametrize(("kind", "fired_s"), [("cut", 15), ("loading", 35), ("invalid", 35)])
def test_an_error_notifies_if_the_traces_cannot_be_read(kind, fired_s):
    world = Requests()
    world.fail(1, ACCESS)
    world.traces.lines, world.traces.gaps = [], (WindowGap(kind, ""),)
    assert world.notified(fired_s - 5) == []
    assert world.notified(fired_s) == [(ACCESS, [])]


def test_a_flood_that_drops_some_exceptions_notifies_once():
    world = Requests()
    world.fail(1, BUG, ACCESS)
    world.fail(2, ACCESS)
    world.traces.gaps = (WindowGap("cut", ""),)
    assert world.notified(100) == [(BUG, [ACCESS])]


def test_a_flood_whose_windows_keep_only_old_traces_notifies_once():
    world = Requests()
    world.traces.groups_max = 41
    for time_s in range(1, 300):
        world.fail(time_s, ACCESS, BUG)
    assert world.notified(500) == [(BUG, [ACCESS])]


def test_a_rare_exception_does_not_explain_a_flood():
    world = Requests()
    world.traces.groups_max = 41
    world.fail(-500, BUG)
    for number in range(600):
        texts = (ACCESS,) if number % 20 else (BUG, ACCESS)
        world.fail(1 + number // 10, *texts, trace_id=f"{number + 1:032x}")
    assert world.notified(30) == [(ACCESS, [])]


def test_a_busy_rule_reads_traces_only_for_a_new_pattern(monkeypatch):
    monkeypatch.setattr(new_pattern, "BUSY_LINES", 10)
    world = Requests()
    for time_s in range(-10, 100, 5):
        world.fail(time_s, FULL, count=10)
    world.run(10)
    assert world.machine.traces_query is None
    world.fail(11, BUG, ACCESS)
    assert world.notified(100) == [(BUG, [ACCESS])]
    assert world.machine.traces_query is None


def test_patterns_beyond_the_limit_fire_without_waiting(monkeypatch):
    monkeypatch.setattr(new_pattern, "UNDECIDED_MAX", 1)
    world = Requests()
    world.fail(1, FULL)
    world.fail(2, DECLINED)
    assert world.notified(5) == [(DECLINED, [])]
    assert world.notified(60) == [(FULL, [])]


@pytest.mark.parametrize(
    "interrupt",
    [
        lambda world: world.fail_over(600),
        lambda world: world.fail_over(9000),
        lambda world: world.edit(window_ms=2000),
        lambda world: world.edit(query="level>=warning"),
        lambda world: world.mute(25),
        lambda world: setattr(world, "read_ms", range(START_MS + 6000)),
        lambda world: setattr(world, "now_ms", START_MS - 600_000),
    ],
    ids=["outage", "long outage", "window", "query", "mute", "stalled read", "clock"],
)
def test_nothing_is_lost_during_the_wait(interrupt):
    world = Requests()
    world.fail(1, DECLINED)
    assert world.notified(5) == []
    interrupt(world)
    world.run((world.now_ms - START_MS) // 1000 + 40)
    assert [TEXTS[each.alert.labels[0]] for each in world.fired if each.alert.labels] == [DECLINED]


def test_the_link_reaches_a_line_that_has_left_its_window():
    world = Requests(window_ms=1000)
    world.fail(1, DECLINED)
    world.run(30)
    event = event_in(world.history[0])
    assert event.lines_since_ms <= START_MS + 1000 < event.lines_until_ms


def test_a_backtest_compares_the_traces_of_a_lasting_consequence_once_a_minute(monkeypatch):
    world = Requests(window_ms=5000)
    for time_s in range(1, 600, 4):
        world.fail(time_s, BUG, ACCESS)
    world.fail(342, ACCESS)
    world.now_ms += 600_000
    ends_ms, window = [], world.traces.window
    monkeypatch.setattr(world.traces, "window", lambda ms: ends_ms.append(ms) or window(ms))
    assert world.backtest(600) == [(ACCESS, []), (BUG, [ACCESS])]
    assert len(ends_ms) < 20


def test_a_backtest_does_not_wait_beyond_its_end():
    world = Requests()
    world.fail(1, BUG, ACCESS)
    world.now_ms += 5000
    assert world.backtest(5) == [(BUG, [ACCESS])]


def deliver_backlog(world, time_s, *texts):
    """Let a request arrive ten minutes late, and judge it."""
    world.fail(time_s, *texts, late_s=600)
    world.run(time_s + 600)
    now_ms = world.now_ms
    backlog = ArrivalRange(
        first_arrival_ms=now_ms, last_arrival_ms=now_ms, lag_min_ms=600_000, lag_max_ms=600_000
    )
    replay = BacklogReplay(
        world.rule, backlog, backlog.times_ms, STEP_MS, world.machine.state.undecided
    )
    outcome = ReplayOutcome()
    list(replay.run(world, outcome, world.traces))
    alerts = replay.missed(outcome, ReplayOutcome(), world.machine.state)
    world.machine.fire_late(alerts, outcome.signatures, now_ms)
    world.machine.note_consequences(outcome.consequences)


def test_backlogs_notify_like_timely_lines():
    world = Requests(baseline_ms=86_400_000)
    deliver_backlog(world, 100, BUG, ACCESS)
    assert world.notified(800) == [(BUG, [ACCESS])]
    world.fail_over()
    deliver_backlog(world, 900, ACCESS)
    assert world.notified(1600) == [(ACCESS, [])]


def test_a_known_error_is_not_new_once_a_reload_gives_it_another_pattern():
    world = Requests()
    world.fail(-500, FULL)
    world.run(10)
    world.lines, world.traces.lines = [], []
    for time_s in (-500, 11):
        world.fail(time_s, DECLINED)
    world.machine.note_reload()
    assert world.notified(100) == []


def test_the_history_and_the_status_show_an_exception_but_no_other_text_is_stored():
    world = Requests()
    world.fail(1, BUG, ACCESS)
    world.fail(2, DECLINED)
    world.run(20)
    world.fail_over()
    assert {"pattern": BUG} in [firing.group for firing in world.status().firing]
    world.run(100)
    events = [event for event in map(event_in, world.history) if event.group["pattern"] == BUG]
    assert [event.query for event in events] == [f'@pattern="{BUG}"'] * 2
    stored = b"".join(world.history + [value or b"" for _, value in world.stored])
    assert b"Payment" not in stored
    assert b"/pay" not in stored


@pytest.mark.parametrize("until_s", [5, 20])
def test_an_erasure_removes_a_stored_exception_that_it_matches(until_s):
    world = Requests()
    world.fail(1, BUG)
    world.run(until_s)
    state = world.machine.state
    assert not MatchingGroups("mallory", lambda _: True).remove_from(state)
    assert MatchingGroups("KeyError", lambda _: True).remove_from(state)
    assert b"KeyError" not in encode(state)
