"""The thread that moves log lines from the queue to the topic."""

import logging
import os
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from pathlib import Path
from queue import Empty
from typing import Any, NamedTuple

from millstream._client.clock import Real
from millstream._client.retry import DENIAL_PAUSE_MS, is_denial
from millstream._errors import MillstreamError, UnavailableError, UnsupportedError
from millstream._threads import BackgroundThread, SimpleQueue
from millstream.logging.delivery import BLOCK_S, Delivery
from millstream.logging.destination import Destination
from millstream.logging.line import Line
from millstream.logging.line_queue import LineQueue
from millstream.logging.problem_reporter import ProblemReporter
from millstream.logging.spool import Spool

_RETRY_S = 0.25
_SCAN_S = 5.0
# A program that logs steadily sends one batch in this time, instead of a request for each line.
_GATHER_S = 0.02
# A delay that is shorter than this is not reported, because a failover takes about as long.
_STALL_S = 3.0


@dataclass(frozen=True, kw_only=True, slots=True)
class ShipperConfig:
    """The settings of a shipper."""

    destination: Destination
    key: bytes
    #: Formats the lines that the shipper adds itself.
    formatter: logging.Formatter
    producer_options: Mapping[str, Any] = field(repr=False)  # they may hold a secret
    linger_s: float
    memory_bytes: int
    spool: Path | None
    spool_bytes: int
    #: True if the spool gets only the lines that cannot be delivered.
    spool_is_fallback: bool = False
    #: Why there is no spool, if the program has not turned it off.
    spool_problem: str = ""

    def new_spool(self, problems: ProblemReporter) -> Spool | None:
        """Return a new writer and reader of the spool, or None if no spool is configured."""
        if self.spool is None:
            return None
        return Spool(
            self.spool,
            self.destination,
            self.spool_bytes,
            problems,
            is_fallback=self.spool_is_fallback,
        )


class _State(Enum):
    """The result of one step of the shipper's thread."""

    BUSY = auto()
    DELIVERED = auto()
    IDLE = auto()
    FAILED = auto()


class _Flush(NamedTuple):
    """A thread waits until the first ``lines`` lines are safe."""

    lines: int
    done: SimpleQueue[None]


class Shipper:
    """Ships the lines of one handler in one process, or of the pipes of ``millstream ship``.

    Any thread may call the public methods. None waits without a time limit, except ``put`` and
    ``offer`` for another thread's write to the spool.
    """

    def __init__(self, config: ShipperConfig, problems: ProblemReporter | None = None) -> None:
        self._config = config
        self._pid = os.getpid()
        self._problems = problems or ProblemReporter()
        self._spool = config.new_spool(self._problems)
        self._queue = LineQueue(config.memory_bytes, self._spool)
        self._delivery = Delivery(config.destination.topic, config.producer_options, self._problems)
        self._wakes: SimpleQueue[None] = SimpleQueue()
        self._stops: SimpleQueue[None] = SimpleQueue()
        self._flushes: list[_Flush] = []
        self._thread: BackgroundThread | None = None
        # The caller that takes the item starts the thread.
        self._unstarted = [True]
        # The id of the thread that is starting it.
        self._starter: int | None = None
        self._stop_at_s: float | None = None
        self._stop_when_idle = False
        self._is_finished = False
        self._scan_at_s = 0.0
        self._progress_at_s = 0.0
        self._gather_until_s = 0.0
        # The number of accepted lines when the queue was last found empty. It exceeds the number
        # of confirmed lines if a spool file was unreadable.
        self._drained_up_to = 0
        self._dropped_before = 0
        self._has_explained_loss = False
        # The topic gets a notice with the number of missing lines, at the place of the first one.
        self._announced = 0
        self._announcing = 0
        self._notice_after: int | None = None
        self._rejected_before_notice = 0
        #: The lines that were acknowledged or rejected, including those of exited processes.
        self.settled = 0

    @property
    def error(self) -> MillstreamError | None:
        """The reason why the oldest lines are not delivered yet."""
        return self._delivery.cause

    @property
    def rejected(self) -> int:
        """The number of lines that the topic has rejected for good."""
        return self._delivery.rejected

    @property
    def spool(self) -> Spool | None:
        """The spool, if one is configured."""
        return self._spool

    @property
    def in_memory(self) -> int:
        """The number of lines that would be lost if the process exited now."""
        return self._queue.in_memory

    @property
    def has_undelivered_lines(self) -> bool:
        """True if lines of this process remain in memory or in the spool."""
        return self._delivered < self._queue.accepted

    @property
    def _delivered(self) -> int:
        return max(self._queue.confirmed, self._drained_up_to)

    def put(self, line: Line) -> bool:
        """Ship a line without waiting for the cluster. Returns False if the shipper has stopped."""
        if not self._queue.put(line):
            return False
        self._wake()
        return True

    def offer(self, lines: Sequence[Line]) -> int:
        """Ship the first lines, and return their number. Unlike ``put``, this drops no line: it
        returns zero if there is no space."""
        count = self._queue.offer(lines)
        self._wake()
        return count

    def finds_abandoned_lines(self) -> bool:
        """True if an exited process has left lines in the spool. Call this before other methods."""
        if self._spool is None:
            return False
        self._spool.scan()
        return self._spool.has_abandoned_lines

    def is_own_thread(self) -> bool:
        """True if the caller is one of the shipper's threads, or is starting them."""
        thread = self._thread
        if thread is not None and thread.is_current:
            return True
        return self._starter == threading.get_ident() or self._delivery.is_own_thread

    def flush(self, timeout_s: float) -> bool:
        """Wait until the lines so far are delivered, or are in an explicit spool while the cluster
        is unavailable. After the timeout, write them to the spool, and return False."""
        flush = _Flush(self._queue.accepted, SimpleQueue())
        self._flushes.append(flush)
        self._wake()
        try:
            if self._thread is None or self._is_finished or self.is_own_thread():
                return not self.in_memory
            flush.done.get(timeout=timeout_s)
        except Empty:
            self._queue.spill()
            return False
        finally:
            self._flushes.remove(flush)
        return True

    def stop_when_idle(self) -> None:
        """Keep trying in the background, and stop once all lines are delivered."""
        self._stop_when_idle = True
        self._wake()

    def stop(self, timeout_s: float) -> None:
        """Deliver for at most ``timeout_s``, leave the rest in the spool, and report any loss."""
        self._queue.seal()
        if self._stop_at_s is None:
            self._stop_at_s = Real.monotonic() + timeout_s
        self._stops.put(None)
        self._wake()
        thread = self._thread
        if thread is None:
            if self._claim_start():
                self._finish()
        elif not self.is_own_thread():
            with suppress(RuntimeError):  # another thread is just starting it
                thread.join(timeout_s + 2 * BLOCK_S + 1)  # it may be connecting

    def _wake(self) -> None:
        if self._unstarted and self._claim_start():
            self._start()
        if self._wakes.empty():
            self._wakes.put(None)

    def _claim_start(self) -> bool:
        try:
            return self._unstarted.pop()
        except IndexError:
            return False

    def _start(self) -> None:
        thread = BackgroundThread(self._run, "millstream-logging")
        self._thread, self._starter = thread, threading.get_ident()
        try:
            # Start both now, because Python starts no threads while it exits.
            self._delivery.start()
            thread.start()
        except (RuntimeError, OSError, UnsupportedError) as error:
            self._problems.note("thread", f"cannot start a thread to send log lines: {error}")
            self._problems.report()
            self._thread = None
            self._unstarted.append(True)
        finally:
            self._starter = None

    # ---- the shipper's thread

    def _run(self) -> None:
        while self._stop_at_s is None:
            if os.getpid() != self._pid:
                # gevent's threads survive a fork, but these lines belong to the parent. A thread
                # that returned would fail, because the child's ``threading`` has forgotten it.
                threading.Event().wait()
            state = self._step()
            self._release_flushes()
            if state is _State.FAILED:
                self._pause(DENIAL_PAUSE_MS / 1000 if is_denial(self._delivery.error) else _RETRY_S)
            elif state is _State.DELIVERED and not self._flushes:
                self._pause(self._gather_until_s - Real.monotonic())
            elif state is _State.IDLE and self._stop_when_idle:
                self.stop(_STALL_S)
            elif state is _State.IDLE and self._stop_at_s is None:
                with suppress(Empty):
                    self._wakes.get(timeout=_SCAN_S)
        self._scan_at_s = 0.0  # a child process may have left lines since the last scan
        while Real.monotonic() < self._stop_at_s and not self._is_safe_in_outage():
            state = self._step()
            if state is _State.IDLE:
                break
            if state is _State.FAILED and not self._is_safe_in_outage():
                self._pause(_RETRY_S)
        self._finish()

    def _step(self) -> _State:
        try:
            return self._ship()
        except Exception as error:  # noqa: BLE001 - such as a serializer's, or too many open files
            self._problems.note("unexpected", f"cannot send log lines: {error!r}")
            return _State.FAILED
        finally:
            self._problems.report()

    def _ship(self) -> _State:
        self._note_dropped_lines()
        delivery = self._delivery
        if not delivery.is_busy:
            lines = self._next_lines()
            if not lines:
                return _State.BUSY if lines is None else _State.IDLE
            delivery.begin(lines)
            self._progress_at_s = Real.monotonic()
            self._gather_until_s = self._progress_at_s + _GATHER_S
        if settled := delivery.advance():
            self._progress_at_s = Real.monotonic()
            self._confirm(settled)
        if not delivery.is_busy:
            text = f"delivering log lines to {self._config.destination} again"
            self._problems.resolve("delivery", text)
            return _State.DELIVERED
        error = delivery.error
        is_lasting = error is not None and (self._is_stalled() or not error.retriable)
        if is_lasting or isinstance(error, UnavailableError):
            self._queue.spill()
        if is_lasting:
            destination = self._config.destination
            text = f"cannot deliver log lines to {destination}, retrying: {delivery.cause}"
            self._problems.note("delivery", text)
        return _State.FAILED if delivery.has_failed else _State.BUSY

    def _pause(self, seconds: float) -> None:
        """Wait. A call of ``stop`` ends the pause, and a new line does not."""
        with suppress(Empty):
            self._stops.get(timeout=max(0.0, seconds))

    def _next_lines(self) -> list[Line] | None:
        spool = self._spool
        now_s = Real.monotonic()
        if spool is not None and not spool.has_abandoned_lines and now_s >= self._scan_at_s:
            self._scan_at_s = now_s + _SCAN_S
            spool.scan()
        if self._notice_after is not None and self._queue.confirmed >= self._notice_after:
            return [self._notice()]
        accepted = self._queue.accepted
        lines = self._queue.take()
        if lines != []:
            return lines
        self._drained_up_to = accepted
        return [self._notice()] if self._unannounced() else []

    def _confirm(self, count: int) -> None:
        if not self._announcing:
            self.settled += count
            self._queue.confirm(count)
            return
        self._announced += self._announcing
        self._announcing, self._notice_after = 0, None
        self._delivery.rejected = self._rejected_before_notice  # a rejected notice is not reported

    def _unannounced(self) -> int:
        return self._queue.dropped + self._delivery.rejected - self._announced

    def _note_dropped_lines(self) -> None:
        if self._notice_after is None and self._unannounced():
            self._notice_after = self._queue.accepted
        if self._queue.dropped > self._dropped_before:
            self._dropped_before = self._queue.dropped
            limit = "memory_bytes is" if self._spool is None else "the spool and memory_bytes are"
            text = f"dropping log lines because {limit} used up ({self._dropped_before} so far)"
            if (quota := self._delivery.exceeded_quota) is not None:
                text += f"; {quota.message}"
            self._problems.note("dropped", text + self._take_spool_problem())

    def _take_spool_problem(self) -> str:
        """Explain why the default spool has not kept lines that are lost, but only once."""
        spool = self._spool
        problem = spool.problem if spool and spool.is_fallback else self._config.spool_problem
        if self._has_explained_loss or not problem:
            return ""
        self._has_explained_loss = True
        return f"; {problem}; to keep such lines, set spool to a writable directory"

    def _notice(self) -> Line:
        self._announcing = self._unannounced()
        self._rejected_before_notice = self._delivery.rejected
        text = f"{self._announcing} log lines are missing here"
        record = logging.LogRecord("millstream.logging", logging.WARNING, "", 0, text, None, None)
        value = self._config.formatter.format(record).encode()
        return Line(value, self._config.key, int(record.created * 1000))

    def _is_stalled(self) -> bool:
        return Real.monotonic() - self._progress_at_s >= _STALL_S + self._config.linger_s

    def _is_safe_in_outage(self) -> bool:
        """True if the cluster is unreachable or denies access, and all lines are in the spool."""
        if self._spool is None or self.in_memory or not self._delivery.is_busy:
            return False
        if self._spool.is_fallback and self.has_undelivered_lines:
            return False  # the cluster may be back in time, and a container's disk may not last
        # A producer that was connected reports only timeouts. It may be waiting for a failover.
        error = self._delivery.cause if self._is_stalled() else self._delivery.error
        return isinstance(error, UnavailableError) or is_denial(error)

    def _release_flushes(self) -> None:
        safe = self._is_safe_in_outage()
        sends_abandoned = self._spool is not None and self._spool.has_abandoned_lines
        for flush in tuple(self._flushes):
            if safe or (self._delivered >= flush.lines and not sends_abandoned):
                flush.done.put(None)

    def _finish(self) -> None:
        error = self._delivery.cause
        reason = "" if error is None else f" ({self._config.destination}: {error})"
        self._queue.spill()
        if self._spool is not None and self._spool.close():
            self._problems.report_at_exit(
                f"undelivered log lines remain in {self._spool.directory}{reason}"
            )
        if lost := self.in_memory + self._unannounced():
            if self.in_memory:
                reason += self._take_spool_problem()
            self._problems.report_at_exit(f"log lines that were not delivered: {lost}{reason}")
        self._problems.report()
        self._delivery.close()
        self._is_finished = True
        for flush in tuple(self._flushes):
            flush.done.put(None)
