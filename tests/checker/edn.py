"""Writes a history in the form that ``jepsen.tests.kafka`` reads, so that others can judge it.

One EDN map a line, in real-time order; keys and values are numbered, the values of each key on
their own; every send is completed, with ``nil`` for an offset that was not told; a process does
one thing at a time, and has a new number after it ended in doubt or read from another place. That
the last process reads everything is up to the history.

Records that one call of a producer handed over are one operation, so that whoever judges sees their
order. Where they did not all end well, each is an operation of its own: the form knows one outcome.

A transaction is one ``:txn`` operation: a poll if it consumed records, and then its sends to the
included keys.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from tests.checker.history import History, Key, Outcome, Poll, Read, Send, Transaction

_NS_PER_S = 1e9
_TYPES = {Outcome.OK: "ok", Outcome.FAIL: "fail", Outcome.INFO: "info", Outcome.OPEN: "info"}


def export(history: History, includes: Callable[[Key], bool] = lambda key: True) -> Iterator[str]:
    """The lines, of the keys that are included: whoever judges them knows no excuses, so only
    those that promise everything should be."""
    return _Export(history, includes).lines()


class _Export:
    def __init__(self, history: History, includes: Callable[[Key], bool]) -> None:
        self._history = history
        self._includes = includes
        self._keys: dict[Any, int] = {}
        self._values: dict[Any, dict[Any, int]] = {}
        self._processes: dict[Any, int] = {}
        self._next_process = 0
        # A send waits for its answer: others of its client use processes of their own, which are
        # used again once they are free, in order.
        self._of_call: dict[int, int] = {}
        self._idle: dict[Any, list[int]] = {}

    def lines(self) -> Iterator[str]:
        """In the order of what happened; with nanoseconds since the first event."""
        begin_s: float | None = None
        time = 0
        for _, kind, at_s, event in sorted(self._events(), key=lambda one: one[:2]):
            if at_s is not None:
                begin_s = at_s if begin_s is None else begin_s
                # What has no time of its own happens with what came before it.
                time = max(time, round((at_s - begin_s) * _NS_PER_S))
            if kind == 0:
                yield self._send_begins(event, time)
            elif kind == 1:
                yield self._send_ends(event, time)
            elif kind == 2:
                yield from self._poll(event, time)
            elif kind == 3:
                yield from self._other(event, time)
            elif kind == 4:
                yield self._transaction_begins(event, time)
            else:
                yield self._transaction_ends(event, time)

    def _events(self) -> Iterator[tuple[int, int, float | None, Any]]:
        """(line, kind, seconds if known, event)."""
        for sends in self._calls():
            first, last = sends[0], max(sends, key=lambda send: send.completed_line)
            yield first.invoked_line, 0, first.invoked_at, sends
            if last.outcome is Outcome.OPEN:
                # What never ended is completed at the end, as unknown.
                yield 1 << 62, 1, None, sends
            else:
                yield last.completed_line, 1, last.completed_at, sends
        for poll in self._history.polls:
            if any(map(self._includes, poll.reads)):
                yield poll.line, 2, poll.at, poll
        for other in self._history.other:
            if not other[3] or any(map(self._includes, other[3])):
                yield other[0], 3, None, other
        for one in self._history.transactions:
            if self._sends_of(one):
                yield one.invoked_line, 4, one.invoked_at, one
                if one.outcome is Outcome.OPEN:
                    yield 1 << 62, 5, None, one
                else:
                    yield one.completed_line, 5, one.completed_at, one

    def _calls(self) -> Iterator[Sequence[Send]]:
        """The sends that are one operation."""
        together: dict[Any, list[Send]] = defaultdict(list)
        for send in self._history.sends:
            if self._includes(send.key) and not send.transactional:
                call = send if send.call is None else (send.process, send.call)
                together[call].append(send)
        for sends in together.values():
            if all(send.outcome is Outcome.OK for send in sends):
                yield sends
            else:
                yield from ([send] for send in sends)

    def _key(self, key: Any) -> int:
        return self._keys.setdefault(key, len(self._keys))

    def _value(self, key: Any, value: Any) -> int:
        values = self._values.setdefault(key, {})
        return values.setdefault(value, len(values))

    def _new_process(self) -> int:
        self._next_process += 1
        return self._next_process - 1

    def _process(self, name: Any) -> int:
        if name not in self._processes:
            self._processes[name] = self._new_process()
        return self._processes[name]

    def _send_begins(self, sends: Sequence[Send], time: int) -> str:
        idle = self._idle.setdefault(sends[0].process, [])
        process = self._of_call[id(sends[0])] = idle.pop(0) if idle else self._new_process()
        return _line(process, time, "invoke", "send", _vector(self._sent(sends)))

    def _sent(self, sends: Sequence[Send]) -> list[str]:
        records = ((self._key(send.key), self._value(send.key, send.value)) for send in sends)
        return [f"[:send {key} {value}]" for key, value in records]

    def _written(self, sends: Sequence[Send]) -> list[str]:
        return [
            f"[:send {self._key(send.key)} "
            f"[{'nil' if send.offset is None else send.offset} "
            f"{self._value(send.key, send.value)}]]"
            for send in sends
        ]

    def _send_ends(self, sends: Sequence[Send], time: int) -> str:
        outcome, process = sends[0].outcome, self._of_call[id(sends[0])]
        if outcome in (Outcome.OK, Outcome.FAIL):
            self._idle[sends[0].process].append(process)
        steps = self._written(sends) if outcome is Outcome.OK else self._sent(sends)
        return _line(process, time, _TYPES[outcome], "send", _vector(steps))

    def _transaction_begins(self, one: Transaction, time: int) -> str:
        # A transaction that consumes is a new process, because its consumer may have gone back.
        idle = self._idle.setdefault(one.process, [])
        process = idle.pop(0) if idle and not one.reads else self._new_process()
        self._of_call[id(one)] = process
        return _line(process, time, "invoke", "txn", self._requested(one))

    def _sends_of(self, one: Transaction) -> list[Send]:
        return [send for send in one.sends if self._includes(send.key)]

    def _requested(self, one: Transaction) -> str:
        return _vector(["[:poll]"] * bool(one.reads) + self._sent(self._sends_of(one)))

    def _transaction_ends(self, one: Transaction, time: int) -> str:
        process = self._of_call[id(one)]
        if one.outcome in (Outcome.OK, Outcome.FAIL) and not one.reads:
            self._idle[one.process].append(process)
        value = self._requested(one)
        if one.outcome is Outcome.OK:
            polled = [self._polled(one.reads)] if one.reads else []
            value = _vector(polled + self._written(self._sends_of(one)))
        return _line(process, time, _TYPES[one.outcome], "txn", value)

    def _poll(self, poll: Poll, time: int) -> Iterator[str]:
        process = self._process(("reader", poll.process))
        yield _line(process, time, "invoke", "poll", "[[:poll]]")
        yield _line(process, time, "ok", "poll", f"[{self._polled(poll.reads)}]")

    def _polled(self, by_key: Mapping[Key, Sequence[Read]]) -> str:
        read = ", ".join(
            f"{self._key(key)} "
            + _vector([f"[{offset} {self._value(key, value)}]" for offset, value in reads])
            for key, reads in by_key.items()
            if self._includes(key)
        )
        return f"[:poll {{{read}}}]"

    def _other(self, event: tuple[int, Any, str, tuple[Any, ...]], time: int) -> Iterator[str]:
        _, name, kind, keys = event
        reader = ("reader", name)
        if kind == "crash":
            process = self._process(reader)
            yield _line(process, time, "invoke", "crash", "nil")
            yield _line(process, time, "info", "crash", "nil")
            self._processes.pop(reader)
            return
        # It reads from another place: a new process.
        self._processes.pop(reader, None)
        process = self._process(reader)
        value = "[" + " ".join(str(self._key(key)) for key in keys if self._includes(key)) + "]"
        yield _line(process, time, "invoke", kind, value)
        yield _line(process, time, "ok", kind, value)


def _vector(items: Sequence[str]) -> str:
    return f"[{' '.join(items)}]"


def _line(process: int, time: int, kind: str, function: str, value: str) -> str:
    return f"{{:process {process} :time {time} :type :{kind} :f :{function} :value {value}}}"
