"""The messages of a stack trace become one record, and joining loses no line."""

from random import Random

import pytest

from millstream_server.logs.ingestion.syslog import traces
from millstream_server.logs.ingestion.syslog.messages import SyslogRecord
from millstream_server.logs.ingestion.syslog.traces import TRACE_MS_MAX, TraceJoiner
from tests.fakes.stack_traces import FAILURES

PYTHON = 'Traceback (most recent call last):\n  File "a.py", line 3, in <module>\nKeyError: 7'
JAVA = "shop.GoneException: tea\nand milk\n\tat shop.Cart.pay(Cart.java:3)"
GO = "panic: tea\n\ngoroutine 1 [running]:\nmain.pay()\n\t/cart.go:3"
ENTRIES = ["WARNING late", PYTHON, f"ERROR a\n{PYTHON}", f"ERROR b\n{JAVA}", JAVA, GO, "", "up"]
ENTRIES += [*FAILURES.values(), "table:", "  row"]
LINES = "\n".join(ENTRIES).split("\n")


def record(message, pid=1, time_ms=0):
    return SyslogRecord(f"<27>cart[{pid}]: {message}".encode(), time_ms, False)


def joined(records, step, bytes_max=100_000):
    joiner = TraceJoiner(bytes_max)
    results = []
    for start in range(0, len(records), step):
        results += joiner.feed(records[start : start + step], 0)
        assert joiner.held_bytes <= bytes_max
    return results + joiner.flush()


@pytest.mark.parametrize("step", [1, 5, 1000])
def test_the_interleaved_traces_of_two_programs_are_joined(step):
    records = [record(line, pid) for line in LINES for pid in (1, 2)]
    assert joined(records, step) == [record(entry, pid) for entry in ENTRIES for pid in (1, 2)]


def test_every_line_is_returned_once_and_in_order_at_any_limit():
    for seed in range(60):
        random = Random(seed)
        pids = range(random.choice((1, 3, 12)))
        sent = [(random.choice([*LINES, PYTHON]), random.choice(pids)) for _ in range(200)]
        records = [record(*each) for each in sent]
        results = joined(records, random.randint(1, 30), random.choice((0, 700, 9000)))
        for pid in pids:
            header = record("", pid).value
            own = [each.value[len(header) :] for each in results if each.value.startswith(header)]
            expected = "\n".join(text for text, sender in sent if sender == pid)
            assert b"\n".join(own).decode() == expected, seed


def test_a_trace_does_not_join_a_much_earlier_error():
    records = [record("ERROR a"), record("\tat a.B.c(B.java:1)", time_ms=TRACE_MS_MAX + 1)]
    assert joined(records, 2) == records


def test_an_unfinished_trace_delays_other_programs_only_for_a_limited_time():
    joiner = TraceJoiner(100_000)
    assert joiner.feed([record("panic: tea"), *[record("up", 2)] * 20], 0) == []
    assert joiner.feed([record("up", 2)], TRACE_MS_MAX + 1)[0] == record("panic: tea")


def test_messages_without_a_trace_are_not_parsed(monkeypatch):
    monkeypatch.delattr(traces, "envelope_of")
    records = [record(f"ERROR failed at step {number}") for number in range(100)]
    assert joined(records, 30) == records


@pytest.mark.parametrize("step", [1, 1000])
def test_the_messages_of_a_private_key_are_joined_so_that_a_mask_finds_its_last_line(step):
    body = f"{'M' * 64}\n{'a' * 64}\nbGFzdA=="
    entries = ["up", f"-----BEGIN PRIVATE KEY-----\n{body}\n-----END PRIVATE KEY-----", "done"]
    records = list(map(record, "\n".join(entries).split("\n")))
    assert joined(records, step) == list(map(record, entries))
