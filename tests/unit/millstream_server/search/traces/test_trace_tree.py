"""The tree of a trace, from the hits of its search."""

from random import Random

import pytest

from millstream.v1 import search_traces_pb2 as pb
from millstream.v1.search_service_pb2 import SearchHit
from millstream_server.logs.fields.core_fields import interpret
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.ingestion.otlp.large_spans import shortened_span
from millstream_server.search.results.hits import values_of
from millstream_server.search.traces import tree as limits
from millstream_server.search.traces.query import id_in, query_for
from millstream_server.search.traces.rows import row_of
from millstream_server.search.traces.tree import TraceTree
from tests.fakes.trace_lines import START_MS, TRACE, line, span

MS = 1_000_000
OTHER = "a" * 31 + "1"


def hit_of(offset, time_ms, value):
    parsed = ParsedLine("logs", None, value, ())
    return SearchHit(
        topic="logs",
        record={"offset": offset, "timestamp_ms": time_ms, "value": value},
        line=interpret(parsed, time_ms),
        fields=values_of(parsed, ["@duration_ms"], ()),
    )


class Built:
    def __init__(self, *records, wanted=TRACE, **search):
        tree = TraceTree(wanted)
        for offset, record in enumerate(records):
            tree.add(row_of(hit_of(offset, *record)))
        list(tree.build(**search))
        self.rows = list(map(tree.message_of, tree.rows))
        self.summary = tree.summary()
        self.notes = " ".join(self.summary.notes)
        self.outline = [" " * row.depth + row.text for row in self.rows]
        self.starts = {row.text: row.start_ns / MS for row in self.rows}

    def __getitem__(self, text):
        [row] = [row for row in self.rows if row.text == text]
        return row


@pytest.mark.parametrize(
    "text",
    [
        f" {TRACE.upper()}\n",
        f"00-{TRACE}-00f067aa0ba902b7-01",
        f"traceparent: 00-{TRACE}-00f067aa0ba902b7-00",
    ],
)
def test_a_trace_id_is_found_in_the_text_that_a_user_pastes(text):
    assert id_in(text) == TRACE


@pytest.mark.parametrize("text", ["", "*", "a\nb", "a" * 201])
def test_a_text_that_cannot_be_an_id_is_rejected(text):
    with pytest.raises(ValueError, match="must"):
        id_in(text)


def test_only_a_long_id_is_searched_as_a_word():
    assert query_for(TRACE) == f"trace_id={TRACE} OR word=<{TRACE}>"
    assert "requestId=4711" in query_for("4711")
    assert "word=" not in query_for("4711")
    assert "This id is short" in Built(wanted="4711").notes


def test_spans_and_lines_form_a_tree_in_the_order_of_time():
    built = Built(
        span("sql", "root", 20, 70, "client", attributes={"db.statement": "SELECT *\n  FROM t"}),
        line("done", 95, span_id="ROOT", request_id="r1", status=500),
        span("cache", "root", 5, 20, "client", attributes={"url.full": "http://cache/1"}),
        span("root", "", 0, 100, "server", level="ERROR", error="no stock"),
    )
    assert built.outline == ["root", " cache", " sql", " done"]
    assert [row.detail for row in built.rows] == [
        "no stock",
        "http://cache/1",
        "SELECT * FROM t",
        "status=500",
    ]
    assert [row.self_ns / MS for row in built.rows] == [15, 20, 70, 0]
    assert [row.text for row in built.rows if row.is_slowest] == ["sql"]
    assert [row.offset for row in built.rows] == [3, 2, 0, 1]
    assert built.summary == pb.TraceSummary(
        start_ns=START_MS * MS,
        duration_ns=100 * MS,
        spans=3,
        failed_spans=1,
        lines=1,
        services=["shop"],
        query=query_for(TRACE),
    )


def test_the_detail_of_a_failed_span_is_its_exception():
    exception = 'Traceback (most recent call last):\n  File "a.py", line 1, in f\nKeyError: 7'
    assert Built(span("root", exception=exception, error="x"))["root"].detail == "KeyError: 7"


def test_a_line_without_a_span_id_goes_under_the_innermost_span_of_its_service():
    built = Built(
        span("root", "", 0, 100, "server"),
        span("inner", "root", 10, 20),
        span("call", "root", 40, 20, "client"),
        line("in inner", 15),
        line("during the call", 50, span_id="0000000000000000"),
        (START_MS + 60, f"proxy saw 00-{TRACE}-00f067aa0ba902b7-01".encode()),
    )
    assert built.outline[:-1] == ["root", " inner", "  in inner", " call", " during the call"]
    assert (built.rows[-1].depth, built.rows[-1].service) == (0, "logs")


def test_rows_that_name_a_missing_span_share_its_placeholder():
    built = Built(span("a", "gone", 10, 5), span("b", "gone", 30, 5), line("c", 50, span_id="gone"))
    assert built.outline == ["missing span", " a", " b", " c"]
    assert (built.rows[0].kind, built.rows[0].duration_ns) == (
        pb.TRACE_ROW_KIND_MISSING_SPAN,
        40 * MS,
    )
    assert built.notes.startswith("Missing: 1 span")


def test_a_cycle_is_broken_at_its_earliest_span():
    built = Built(span("tail", "b", 0), span("a", "b", 1), span("b", "a", 2), span("c", "c", 3))
    assert built.outline == ["a", " b", "  tail", "c"]
    assert built.notes.startswith("Found 2 cycles")


def test_duplicates_and_several_roots_are_reported():
    built = Built(span("a"), span("a"), span("b", at=1))
    assert (built.outline, built.summary.spans) == (["a", "b"], 2)
    assert built.notes == "Left out: 1 duplicate span. The trace has 2 root spans."


def test_a_server_that_shares_its_clients_id_is_its_child():
    built = Built(
        span("root", "", 0, 100),
        span("call", "root", 10, 50, "client", span_id="x"),
        span("serve", "root", 15, 40, "server", span_id="x", service="pay"),
        span("sql", "x", 20, 5, service="pay"),
        line("calling", 11, span_id="x"),
    )
    assert built.outline == ["root", " call", "  calling", "  serve", "   sql"]
    assert not built.notes


@pytest.mark.parametrize("skew", [-5000, -20, 60, 5000])
def test_a_server_outside_its_client_moves_with_its_children_and_lines(skew):
    built = Built(
        span("call", "", 0, 50, "client"),
        span("serve", "call", 5 + skew, 40, "server", service="pay"),
        span("sql", "serve", 10 + skew, 5, service="pay"),
        line("paid", 30 + skew, service="pay"),
    )
    assert built.starts == {"call": 0, "serve": 5, "sql": 10, "paid": 30}
    assert built["paid"].clock_shift_ns == -skew * MS
    assert built.notes.startswith("Moved 2 spans of `pay`")


@pytest.mark.parametrize(
    ("parent", "child"),
    [
        ({"kind": "producer"}, {"kind": "consumer", "at": 60_000}),
        ({"kind": "client", "level": "ERROR"}, {"kind": "server", "at": 20}),
        ({"kind": "client"}, {"kind": "server", "at": 2, "ms": 500}),
        ({"kind": "client"}, {"kind": "server", "at": 6, "ms": 7}),
        ({"kind": "client", "host": "a"}, {"kind": "server", "at": 60, "host": "a"}),
    ],
    ids=["a job", "after a timeout", "work after the response", "a late end", "the same host"],
)
def test_a_span_that_may_be_late_is_not_moved(parent, child):
    built = Built(span("a", **parent), span("b", "a", service="worker", **child))
    assert (built.starts["b"], built.notes) == (child["at"], "")


def test_early_siblings_keep_their_distance():
    built = Built(
        span("send", kind="producer"),
        span("first", "send", -900, kind="consumer", service="worker"),
        span("second", "send", -400, kind="consumer", service="worker"),
    )
    assert built.starts == {"send": 0, "first": 0, "second": 500}


def test_absurd_times_do_not_stretch_the_trace():
    built = Built(
        span("root", ms=100),
        span("instant", "root", 1, 0),
        span("endless", "root", 2, 1.8e13),
        span("unset", "root", -START_MS, 3),
        line("in another zone", 7_200_000, span_id="root"),
    )
    assert built.summary.duration_ns == 100 * MS
    assert built["instant"].HasField("duration_ns")
    assert not built["endless"].HasField("duration_ns")
    assert len(built.summary.notes) == 3


def test_other_traces_that_mention_the_id_are_left_out():
    built = Built(
        span("root"),
        span("batch", "root", 5, trace_id=OTHER, links=[{"trace_id": TRACE}]),
        line(f"replaying {TRACE}", 9000, trace_id=OTHER, span_id="root"),
    )
    assert (built.outline, built.summary.lines) == (["root"], 0)
    assert "2 rows of other traces" in built.notes
    assert OTHER in built.notes


def test_a_request_id_keeps_the_rows_of_any_trace_and_names_it():
    built = Built(line("a", request_id="r1"), span("b", at=1, request_id="r1"), wanted="r1")
    assert (built.outline, built.summary.spans) == (["a", "b"], 0)
    assert TRACE in built.notes


def test_waits_and_attempts_come_from_attributes_or_from_the_tree():
    def consumer(name, at, **fields):
        return span(name, "send", at, 10, "consumer", span_id=f"id{at}", **fields)

    stated = {"messaging.millstream.wait_ms": 7, "messaging.millstream.delivery_count": 4}
    built = Built(
        span("send", ms=2, kind="producer"),
        consumer("job", 100, level="ERROR"),
        consumer("job", 200),
        consumer("job", 300),
        consumer("task", 400, attributes={"celery.retries": 2}),
        consumer("own", 500, attributes=stated),
    )
    found = [(row.waited_ns / MS, row.attempt) for row in built.rows[1:]]
    assert found == [(98, 1), (198, 2), (298, 1), (398, 3), (7, 4)]


@pytest.mark.parametrize(
    ("attempts", "expected"),
    [
        ([(7000, 10)], ("job 7000", True)),
        ([(15, 10)], ("root", False)),
        ([(100, 500)], ("job 100", False)),
        ([(10, 500), (520, 10)], ("job 10", False)),
        ([(10, 500), (7000, 10)], ("job 7000", True)),
    ],
)
@pytest.mark.parametrize("spans_max", [3, 100])
def test_a_wait_can_be_the_slowest_step_without_the_work_before_it(
    attempts, expected, spans_max, monkeypatch
):
    monkeypatch.setattr(limits, "SPANS_MAX", spans_max)
    built = Built(
        span("root", "", 0, 22, "server"),
        span("send", "root", 0, 2, "producer"),
        *(span(f"job {at}", "send", at, ms, "consumer") for at, ms in attempts),
    )
    assert [(row.text, row.is_wait_slowest) for row in built.rows if row.is_slowest] == [expected]


def test_a_wait_before_the_trace_is_not_its_slowest_step():
    stated = {"messaging.millstream.wait_ms": 60_000}
    built = Built(span("job", "", 0, 30, "consumer", attributes=stated), span("sql", "job", 5, 20))
    assert [row.text for row in built.rows if row.is_slowest] == ["sql"]


def test_an_access_line_with_whole_seconds_spans_its_request_and_comes_last():
    built = Built(line("a", 600), line("access", 2000, duration_ms=1693), line("b", 2244))
    assert built.outline == ["a", "b", "access"]
    assert built.summary.start_ns == (START_MS + 551) * MS
    assert (built.summary.duration_ns, built["access"].is_slowest) == (1693 * MS, True)


def test_the_duration_of_envoys_line_begins_at_its_time():
    built = Built(line("", 1010, duration_ms=90, bytes_received=0), line("a", 1050))
    assert (built.summary.start_ns, built.summary.duration_ns) == ((START_MS + 1010) * MS, 90 * MS)
    assert built.outline == ["a", "duration_ms=90 bytes_received=0"]


def test_a_chain_deeper_than_pythons_stack_is_built():
    built = Built(*(span(f"s{n}", f"s{n - 1}" if n else "") for n in range(3000)))
    assert [row.depth for row in built.rows] == list(range(3000))


@pytest.mark.parametrize("seed", range(30))
def test_random_ids_times_and_types_give_a_tree_with_every_row(seed):
    random = Random(seed)
    pick = random.choice
    odd = [None, True, -1, 2.5, 10**30, "7", [], {}]
    names = ("db.statement", "celery.retries", "messaging.millstream.wait_ms")
    records = []
    for number in range(20):
        at = pick([random.randrange(100), -START_MS, 2 * 10**14])
        fields = {"span_id": pick("abcdefgh"), "service": pick("xy")}
        kind = pick(["client", "server", "producer", "consumer"])
        ms = pick([0, 5, 50, -1, 1e300])
        attributes = {name: pick(odd) for name in names}
        parent = pick(["", *"abcdefghi"])
        records.append(span(f"s{number}", parent, at, ms, kind, attributes=attributes, **fields))
        records.append(line(f"l{number}", at, span_kind=pick(odd), **fields))
    built = Built(*records)
    assert sorted(row.offset for row in built.rows if row.topic) == list(range(40))
    depth = -1
    for row in built.rows:
        assert row.depth <= depth + 1
        assert row.start_ns + row.duration_ns <= built.summary.duration_ns
        depth = row.depth


def test_a_span_without_a_start_is_shown_at_its_parent_and_does_not_move_its_children():
    _, value = span("unset", "root", -START_MS, 0)
    arrived = START_MS + 3_600_000, value
    built = Built(span("root", ms=100), arrived, span("child", "unset", 20))
    assert built.starts == {"root": 0, "unset": 0, "child": 20}
    assert "1 span without a start" in built.notes


def test_the_record_of_a_job_is_under_the_span_that_sent_it_and_no_line_counts_as_a_root_span():
    job = hit_of(0, START_MS + 1, b"the job")
    job.record.headers.add(name="traceparent", value=f"00-{TRACE}-{'5e' * 8}-01".encode())
    tree = TraceTree(TRACE)
    for hit in (
        job,
        hit_of(1, *span("send", span_id="5e" * 8)),
        hit_of(2, *line("elsewhere", 2, service="other")),
    ):
        tree.add(row_of(hit))
    list(tree.build())
    rows = [(row.depth, row.text) for row in tree.rows]
    assert (rows, tree.summary().notes) == ([(0, "send"), (1, "the job"), (0, "elsewhere")], [])


def test_nested_spans_without_a_start_are_all_shown_at_their_parents():
    arrived = [
        (START_MS + 3_600_000, span(name, parent, -START_MS, 0)[1])
        for name, parent in (("outer", "root"), ("inner", "outer"))
    ]
    assert Built(span("root", ms=100), *arrived).starts == {"root": 0, "outer": 0, "inner": 0}


def test_a_span_whose_time_has_no_zone_starts_at_the_timestamp_of_its_record():
    built = Built(span("root", ms=100), span("child", "root", 20, time="2026-01-31 13:00:00.020"))
    assert (built.starts, built.notes) == ({"root": 0, "child": 20}, "")


@pytest.mark.parametrize(("host", "start"), [("web-1", 0), ("web-2", 20)])
def test_an_early_span_moves_only_if_it_has_another_host(host, start):
    built = Built(span("a", at=20, host="web-1"), span("b", "a", 0, service="pay", host=host))
    assert built.starts["a"] - built.starts["b"] == 20 - start
    assert ("disagree" in built.notes) == bool(start)


def test_the_services_of_one_host_move_together():
    built = Built(
        span("call", "", 0, 50, "client", host="a"),
        span("proxy", "call", -995, 40, "server", service="envoy", host="b"),
        span("serve", "proxy", -990, 45, "server", service="pay", host="b"),
    )
    assert built.starts == {"call": 0, "proxy": 5, "serve": 10}


@pytest.mark.parametrize(
    "wanted", ["4b60fd9ae504820", "04B60FD9AE504820", "4b60fd9ae504820".zfill(32)]
)
def test_all_spellings_of_an_id_form_one_tree(wanted):
    digits = "4b60fd9ae504820"
    lines = [line(str(length), 1, trace_id=digits.zfill(length)) for length in (15, 16)]
    built = Built(span("root", trace_id=digits.zfill(32)), *lines, wanted=id_in(wanted))
    assert built.outline == ["root", " 15", " 16"]
    terms = built.summary.query.split(" OR ")
    assert {f"trace_id={digits.zfill(length)}" for length in (15, 16, 32)} <= set(terms)


JOB = [
    span("job", ms=100),
    *(span(f"insert {at}", "job", at, 1) for at in range(20)),
    span("batch", "job", 20, 1),
    span("check", "batch", 20, 0.5, level="ERROR"),
    span("commit", "job", 21, 78),
]


def test_a_large_trace_keeps_its_slow_and_failed_spans_and_their_own_times(monkeypatch):
    monkeypatch.setattr(limits, "SPANS_MAX", 4)
    built = Built(*JOB, line("inserted", 3, span_id="insert 3"))
    assert built.outline == ["job", " inserted", " batch", "  check", " commit"]
    assert (built["job"].self_ns, built["job"].omitted_spans) == (MS, 20)
    assert [row.text for row in built.rows if row.is_slowest] == ["commit"]
    assert (built.summary.spans, built.summary.failed_spans) == (len(JOB), 1)


def test_many_failures_do_not_displace_the_slowest_step(monkeypatch):
    monkeypatch.setattr(limits, "SPANS_MAX", 3)
    failures = [span(f"retry {at}", "job", at, 1, level="ERROR") for at in range(9)]
    assert Built(JOB[0], *failures, JOB[-1]).outline == ["job", " retry 0", " commit"]


@pytest.mark.parametrize(
    ("limit", "search", "unknown"),
    [
        (3, {}, ["job", "insert 1"]),
        (99, {"until_ns": (START_MS + 2) * MS}, ["job", "insert 2"]),
        (99, {"has_gaps": True}, ["job", "insert 0", "insert 1", "insert 2"]),
    ],
    ids=["the limit", "the time range", "an unavailable partition"],
)
def test_an_incomplete_search_names_no_slowest_step(monkeypatch, limit, search, unknown):
    monkeypatch.setattr(limits, "READ_SPANS_MAX", limit)
    built = Built(*JOB[:4], **search)
    assert [row.text for row in built.rows if row.is_self_unknown] == unknown
    assert not any(row.is_slowest for row in built.rows)
    assert built["job"].self_ns == 0
    assert "The slowest step and the own time of" in built.notes


def test_a_request_with_too_many_lines_has_no_slowest_step(monkeypatch):
    monkeypatch.setattr(limits, "LINES_MAX", 1)
    built = Built(line("query", 5, duration_ms=3), line("served", 900, duration_ms=900))
    assert not built["query"].is_slowest
    assert "slowest step is unknown" in built.notes


def test_the_time_below_a_missing_span_is_not_the_own_time_of_its_caller():
    built = Built(
        span("root", ms=100),
        span("call", "root", 2, 96, "client"),
        span("serve", "proxy", 5, 90, "server", service="pay"),
        span("sql", "serve", 10, 80, service="pay"),
    )
    assert [row.text for row in built.rows if row.is_slowest] == ["sql"]
    assert (built["root"].self_ns, built["call"].self_ns) == (4 * MS, 6 * MS)
    assert "estimates" in built.notes


def event(name, at, **attributes):
    return {"time": f"2026-01-31T12:00:00.{at:03}Z", "name": name, "attributes": attributes}


def test_events_move_with_their_span_and_links_have_normalized_ids():
    thrown = {"exception.type": "OSError", "exception.message": "no", "exception.stacktrace": "…"}
    events = [event("exception", 9, **thrown), event("retry", 4, n=2), event("late", 999)]
    links = [{"trace_id": "AB" * 8, "span_id": "C1", "attributes": {"why": "batch"}}]
    built = Built(
        span("a", at=50, ms=30), span("b", "a", service="pay", events=events, links=links)
    )
    found = [(each.name, each.detail, each.time_ns / MS) for each in built["b"].events]
    assert found == [("retry", "n=2", 4), ("exception", "OSError: no", 9), ("late", "", 30)]
    assert list(built["b"].links) == [
        pb.TraceLink(trace_id=("ab" * 8).zfill(32), span_id="c1", detail='why="batch"')
    ]


def test_events_beyond_a_limit_are_counted_and_those_of_a_failed_span_remain(monkeypatch):
    monkeypatch.setattr(limits, "ANNOTATIONS_MAX", 25)
    events = [event(str(at), at) for at in range(30)]
    built = Built(
        span("a", ms=50, events=events, dropped_events_count=5),
        span("b", "a", events=events),
        span("c", "a", events=events, level="ERROR"),
    )
    assert [(len(row.events), row.omitted_events) for row in built.rows] == [
        (20, 15),
        (0, 30),
        (20, 10),
    ]
    assert [int(each.name) for each in built["a"].events] == [*range(10), *range(20, 30)]


@pytest.mark.parametrize("odd", [None, 7, "x", {}, [7], [{"name": 1, "trace_id": 1}]])
def test_events_and_links_of_another_shape_do_not_hide_their_span(odd):
    built = Built(span("a", events=odd, links=odd, dropped_events_count=odd))
    assert (built.summary.spans, built["a"].events, built["a"].links) == (1, [], [])


def test_a_note_names_the_spans_that_were_shortened():
    time_ms, huge = span("INSERT", "GET", attributes={"db.statement": "(1)," * 5000})
    assert "Shortened" not in Built(span("GET"), (time_ms, huge)).notes
    notes = Built(span("GET"), (time_ms, shortened_span(huge, 4000))).notes
    assert "Shortened 1 span on arrival to fit the topic's max.message.bytes: `INSERT`." in notes
