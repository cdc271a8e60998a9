"""The verdicts on programs that loop over a copy of a poll, with and without list iterators."""

import gc
import marshal
import weakref
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import islice

import pytest

from millstream._consumer.other_loops import CopyLoopDetector


@dataclass(order=True, unsafe_hash=True)
class Record:
    offset: int

    @property
    def key(self):
        return self.offset % 3


def run(program):
    """Return whether the commit is refused, and the offsets of the records that had output."""
    detector, records, sent = CopyLoopDetector(), list(map(Record, range(6))), []

    def send(record):
        if not sent:
            detector.hold_running(records)
        sent.append(record.offset)

    detector.note_block(records.copy)
    program(records, send)
    return detector.is_looping_over(records), sorted(sent)


def defers_a_record(records, send):
    work = sorted(records)
    for record in work:
        if record.offset == 2 and len(work) == len(records):
            work.append(record)
        else:
            send(record)


def reorders_the_rest(records, send):
    work = sorted(records)
    for record in work:
        send(record)
        if record.offset == 0:
            work[1:] = sorted(work[1:], reverse=True)


def join(record, others, send):
    for other in others:
        if other.key == record.key:
            send(record)
            break


def join_by_iterator(record, others, send):
    join(record, iter(others), send)


def joins_in_a_comprehension(records, send):
    copy = sorted(records)
    return [join(record, copy, send) for record in copy]


def joins_in_a_generator_expression(records, send):
    copy = sorted(records)
    return any(join(record, copy, send) for record in copy)


def joins_a_dictionarys_list(records, send):
    by_topic = {"orders": sorted(records)}
    for record in by_topic["orders"]:
        join_by_iterator(record, by_topic["orders"], send)


def joins_and_reuses_the_variable(records, send):
    copy = sorted(records)
    for record in copy:
        join(record, copy, send)
        record = None


def joins_without_source(records, send):
    variables = {"copy": sorted(records), "join": join_by_iterator, "send": send}
    exec("for record in copy: join(record, copy, send)", variables)


def sends_each_group_once(records, send):
    groups, done = {key: [one for one in records if one.key == key] for key in range(3)}, set()

    def flush(key):
        if key not in done:
            done.add(key)
            for record in groups[key]:
                send(record)

    return [flush(one.key) for one in sorted(records)]


def returns_from_a_retry(records, send):
    pending, left = sorted(records), len(records)
    for attempt in range(2):
        for record in pending:
            if attempt or record.offset != 2:
                send(record)
                if not (left := left - 1):
                    return
        pending = pending[2:3]


def captures_the_variable(records, send):
    copy = sorted(records)
    for record in copy:
        send(record)
    match copy:
        case [record, *_]:
            assert record


def shares_the_variable(records, send):
    def choose():
        nonlocal record
        record = copy[0]

    copy = sorted(records)
    for record in copy:
        send(record)
    choose()


class Batch:
    def __init__(self, records):
        self.records = sorted(records)

    def pending(self):
        return self.records

    def even(self):
        for record in self.records:
            if record.offset % 2 == 0:
                yield record

    def send_even(self, send):
        for record in self.even():
            send(record)
        return []


def skips_while_the_list_is_an_operand(records, send):
    batch = Batch(records)
    batch.records += batch.send_even(send)
    for record in batch.records[1::2]:
        send(record)


def joins_in_another_thread(records, send):
    copy = sorted(records)
    with ThreadPoolExecutor(1) as pool:
        for record in copy:
            pool.submit(join, record, copy, send).result()


def joins_in_a_while_loop(records, send):
    copy = sorted(records)
    remaining = (record for record in copy)
    while record := next(remaining, None):
        join(record, copy, send)


def joins_in_an_exception_handler(records, send):
    copy = sorted(records)
    for record in copy:
        try:
            raise KeyError
        except KeyError:
            join(record, copy, send)


def leaves_after_the_last_record(records, send):
    for record in sorted(records):
        send(record)
        if record.offset == 5:
            break


def sends_beside_an_incomplete_list(records, send):
    """``marshal`` creates a list with empty slots, which no code may read."""

    class Reader:
        data = iter(marshal.dumps(["a", "b"]))

        def read(self, _count):
            return b""

        def readinto(self, buffer):
            buffer[:] = bytes(next(self.data) for _ in buffer)
            if bytes(buffer) == b"a":
                for record in sorted(records):
                    send(record)
            return len(buffer)

    marshal.load(Reader())


def sends_from_a_namespace_without_methods(records, send):
    class Variables:
        def __getitem__(self, name):
            return {"send": send, "record": record}[name]

    for record in sorted(records):  # noqa: B007 - read by Variables
        eval("send(record)", {}, Variables())


COMPLETE = [defers_a_record, reorders_the_rest, sends_each_group_once, returns_from_a_retry]
COMPLETE += [joins_in_a_comprehension, joins_in_a_generator_expression, joins_a_dictionarys_list]
COMPLETE += [joins_and_reuses_the_variable, joins_without_source]
COMPLETE += [captures_the_variable, shares_the_variable, skips_while_the_list_is_an_operand]
COMPLETE += [joins_in_another_thread, joins_in_a_while_loop, joins_in_an_exception_handler]
COMPLETE += [leaves_after_the_last_record, sends_beside_an_incomplete_list]
COMPLETE += [sends_from_a_namespace_without_methods]


@pytest.mark.parametrize("program", COMPLETE)
def test_a_program_that_processes_every_record_may_commit(program):
    assert run(program) == (False, [0, 1, 2, 3, 4, 5])


def returns_early(records, send):
    for record in sorted(records):
        send(record)
        if record.offset == 2:
            return


def breaks_around_another_loop(records, send):
    for record in sorted(records):
        for _ in range(1):
            send(record)
        if record.offset == 2:
            break


def breaks_around_a_join(records, send):
    copy = sorted(records)
    for index, record in enumerate(copy):
        join(record, copy, send)
        if index == 2:
            break


def leaves_a_dictionarys_list(records, send):
    by_topic = {"orders": sorted(records)}
    for record in by_topic["orders"]:
        send(record)
        if record.offset == 2:
            break


def leaves_a_methods_list(records, send):
    batch = Batch(records)
    for record in batch.pending():
        send(record)
        if record.offset == 2:
            break


def leaves_without_source(records, send):
    program = "for record in copy:\n send(record)\n if record.offset == 2: break"
    exec(program, {"copy": sorted(records), "send": send})


def leaves_and_reuses_the_variable(records, send):
    for record in sorted(records):
        send(record)
        if record.offset == 2:
            break
    record = records[0]
    assert record


def leaves_a_generator_that_sends(records, send):
    any(send(record) or record.offset == 2 for record in sorted(records))


def slices_the_iterator(records, send):
    for record in islice(sorted(records), 3):
        send(record)


UNFINISHED = [returns_early, breaks_around_another_loop, breaks_around_a_join]
UNFINISHED += [leaves_a_dictionarys_list, leaves_a_methods_list, leaves_without_source]
UNFINISHED += [leaves_and_reuses_the_variable, leaves_a_generator_that_sends, slices_the_iterator]


@pytest.mark.parametrize("program", UNFINISHED)
def test_a_program_that_leaves_its_loop_early_may_not_commit(program):
    assert run(program) == (True, [0, 1, 2])


def test_a_released_loop_keeps_no_variable_of_its_callers():
    detector, records = CopyLoopDetector(), [Record(0), Record(1)]

    def send(record):
        if record is records[0]:
            detector.hold_running(records)

    def caller():
        variable = Record(2)
        returns_early(records, send)
        return weakref.ref(variable)

    reference = caller()
    detector.release()
    gc.collect()
    assert reference() is None
