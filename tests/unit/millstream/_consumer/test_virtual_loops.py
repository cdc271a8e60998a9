"""A loop is observed without its iterator, also under a Python that has one."""

import asyncio
import sys

import pytest

from millstream._consumer import loop_counters
from millstream._consumer.virtual_loops import VirtualLoops


class Record(int):
    pass


RECORDS = list(map(Record, range(6)))


class Poll:
    """Six records, of which the programs in this file use only the even ones."""

    def __init__(self):
        self.wanted, self._has_sent, self._loops = RECORDS[::2], False, VirtualLoops()
        self._loops.note_poll()

    def _count(self, value):
        is_group = type(value) in (list, tuple)
        return sum(map(self._count, value)) if is_group else type(value) is Record

    def begin(self):
        self._loops.note_block(self._count, 6)

    def send(self):
        if not self._has_sent:
            self._has_sent = True
            self._loops.note_output(self._count, 6)

    def is_refused(self):
        in_block = self._loops.is_unfinished_in_block(has_unfinished_iterator=False)
        return in_block or self._loops.is_unfinished_around_block(self._count)


def send_until(poll, last):
    for record in poll.wanted:
        poll.send()
        if record == last:
            break


def is_refused(program, *arguments):
    poll = Poll()
    poll.begin()
    program(poll, *arguments)
    return poll.is_refused()


def test_only_a_loop_that_is_left_early_is_reported():
    assert [is_refused(send_until, last) for last in (2, None, 0, None)] == [True, False] * 2


def test_a_loop_that_has_run_unobserved_is_observed_later():
    def two_loops(poll, sends_first):
        for record in poll.wanted:
            if sends_first and record == 0:
                poll.send()
        for record in RECORDS:
            poll.send()
            if record == 5:
                break

    assert [is_refused(two_loops, first) for first in (True, False)] == [False, False]


@pytest.mark.parametrize(("last", "expected"), [(2, True), (None, False)])
def test_a_long_loop_at_the_top_of_a_module_is_observed(last, expected):
    body = "".join(f" unused{number} = None\n" for number in range(300))
    source = f"for record in poll.wanted:\n{body} poll.send()\n if record == last: break"
    assert is_refused(lambda poll: exec(source, {"poll": poll, "last": last})) is expected


def test_a_loops_end_is_noticed_under_a_debugger():
    def trace(frame, _event, _argument):
        frame.f_trace_opcodes = True
        return trace

    earlier = sys.gettrace()
    sys.settrace(trace)
    try:
        verdicts = [is_refused(send_until, last) for last in (None, 2, None)]
    finally:
        sys.settrace(earlier)
    assert verdicts == [False, True, False]


async def test_a_finished_loop_is_not_around_the_code_that_follows_an_exception_handler():
    async def nothing():
        return
        yield

    poll = Poll()
    async for _ in nothing():  # The compiler moves the code after this loop.
        pass
    for record in reversed(poll.wanted):
        await asyncio.sleep(0, record)
    poll.begin()
    poll.send()
    assert not poll.is_refused()


def test_a_loop_whose_variable_is_reused_for_a_record_is_not_over_the_poll():
    poll = Poll()
    for _ in range(1):
        _, *later = poll.wanted
        poll.begin()
        assert (poll.is_refused(), later) == (False, [2, 4])


def test_no_loop_is_reported_at_a_debuggers_prompt():
    verdicts = []

    def prompt(*_):
        sys.settrace(earlier)
        verdicts.append(is_refused(send_until, None))

    earlier = sys.gettrace()
    sys.settrace(prompt)
    Poll()
    assert verdicts == [False]


def test_no_loop_is_reported_in_code_that_cannot_be_disassembled():
    source = f"huge = 0x{'f' * 4096}\nfor record in poll.wanted: poll.send(); break"
    assert not is_refused(lambda poll: exec(source, {"poll": poll}))


def test_an_inner_loop_may_be_left_early():
    def in_a_for_loop(poll):
        for _ in "a":
            send_until(poll, 0)

    def in_a_handler(poll):
        for letter in "a":
            try:
                raise KeyError(letter)
            except KeyError:
                send_until(poll, 0)

    def in_a_while_loop(poll, remaining):
        while remaining.pop():
            send_until(poll, 0)

    assert (is_refused(in_a_for_loop), is_refused(in_a_handler)) == (False, False)
    assert not is_refused(in_a_while_loop, [False, True])


async def test_an_event_loop_is_no_outer_loop_but_another_task_may_be():
    async def program(poll):
        await asyncio.sleep(0)
        send_until(poll, 0)

    verdicts = []
    for start in (program, lambda poll: asyncio.create_task(program(poll))):
        poll = Poll()
        poll.begin()
        await start(poll)
        verdicts.append(poll.is_refused())
    assert verdicts == [True, False]


def test_a_block_in_a_loop_over_groups_may_commit_only_the_last_group():
    poll, verdicts = Poll(), []
    for number, group in list(enumerate([RECORDS[:2], RECORDS[2:4]])):
        poll.begin()
        verdicts.append((number, len(group), poll.is_refused()))
    assert verdicts == [(0, 2, True), (1, 2, False)]


def test_a_block_may_begin_in_a_loop_if_it_ends_after_the_loop():
    poll = Poll()
    for record in poll.wanted:
        if record == 0:
            poll.begin()
    assert not poll.is_refused()


def test_a_loop_that_has_caused_the_poll_is_not_a_loop_over_it():
    polls = []

    def filtered_polls():
        polls.append(Poll())
        yield polls[0].wanted

    for records in filtered_polls():
        polls[0].begin()
        assert (polls[0].is_refused(), len(records)) == (False, 3)


def test_no_loop_is_reported_if_other_tools_have_all_ids(monkeypatch):
    monkeypatch.setattr(loop_counters, "_tool_id", lambda: None)
    assert not is_refused(send_until, 2)
