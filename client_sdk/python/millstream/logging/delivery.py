"""Sends log lines with a producer, and retries each until it is acknowledged or found invalid."""

import codecs
from bisect import bisect_right
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from itertools import accumulate, chain, groupby, islice
from operator import attrgetter
from typing import Any, NamedTuple

from millstream._client.clock import Real
from millstream._client.loop_thread import LoopThread
from millstream._client.process_exit import forget_exit
from millstream._client.token_callback import SharedCallback
from millstream._errors import (
    BufferFullError,
    CorruptBatchError,
    InvalidRequestError,
    MillstreamError,
    PermissionDeniedError,
    RecordTooLargeError,
    TimedOutError,
)
from millstream._producer.ignored_failures import ignore_failures
from millstream._producer.receipt import Receipt, Receipts
from millstream._producer.sync_producer import Producer, connection_error, exceeded_quota
from millstream.logging.line import Line
from millstream.logging.long_lines import split_long_lines
from millstream.logging.problem_reporter import ProblemReporter
from millstream.record import CODEC_NUMBERS, UnsupportedCodecError
from millstream.record.compression import require_codec
from millstream.shared.limits import RECORD_BYTES_MAX

# The longest wait for a connection or for metadata.
BLOCK_S = 1.0
_RECEIPT_WAIT_S = 0.1
_FOREVER_MS = 2**31 - 1
_PIECE_BYTES_MIN = 128


def import_codecs(compression_type: str) -> None:
    """Import now what the producer's threads would import on first use.

    A child that is forked during an import inherits half a module, and can never deliver a line.
    """
    codecs.lookup("idna")  # for host names
    with suppress(UnsupportedCodecError):  # the producer reports it
        require_codec(CODEC_NUMBERS[compression_type])


class _Run(NamedTuple):
    """Consecutive lines with the same key."""

    # The index of the first line in the list that is being delivered.
    start: int
    lines: list[Line]

    def part(self, start: int, stop: int | None = None) -> "_Run":
        return _Run(self.start + start, self.lines[start:stop])


class Delivery:
    """Delivers one list of lines at a time. Used by one thread."""

    def __init__(
        self,
        topic: str,
        options: Mapping[str, Any],
        problems: ProblemReporter,
    ) -> None:
        self._topic = topic
        # False until the topic's limit is known, and the unsent lines have been split.
        self._is_split = False
        # The limit can be lowered while lines are in flight. Each rejection then halves this size.
        self._piece_bytes_max = RECORD_BYTES_MAX
        # The size of the largest line that was rejected since the last split.
        self._rejected_bytes = 0
        # If the list was split, the index after the last record of each line.
        self._line_ends: list[int] = []
        self._options = {
            "delivery_timeout_ms": _FOREVER_MS,
            **options,
            "default_api_timeout_ms": int(BLOCK_S * 1000),
            "max_block_ms": int(BLOCK_S * 1000),
        }
        # During an outage, the producer is replaced about once a second.
        for name, value in options.items():
            if name.replace(".", "_") == "token_callback" and value is not None:
                self._options[name] = SharedCallback(value)
        self._problems = problems
        self._loop = _new_loop()
        self._producer: Producer | None = None
        # Each line is in one of these queues. A sent run is within one batch, and has the receipt
        # of its first line.
        self._unsent: deque[_Run] = deque()
        self._sent: deque[tuple[_Run, Receipt]] = deque()
        self._retries: deque[_Run] = deque()
        self._count = 0
        self._settled = 0
        # Why the last call of ``advance`` left lines undelivered.
        self.error: MillstreamError | None = None
        # The number of lines that can never be delivered.
        self.rejected = 0

    @property
    def is_busy(self) -> bool:
        """True until all lines of the list are settled."""
        return self._settled < self._count

    @property
    def has_failed(self) -> bool:
        """True if the next call of ``advance`` retries after an error."""
        return self.error is not None and not self._sent

    @property
    def cause(self) -> MillstreamError | None:
        """The error to report: ``error``, or the connection error that explains its timeout."""
        if isinstance(self.error, TimedOutError) and self._producer is not None:
            return connection_error(self._producer) or self.error
        return self.error

    @property
    def exceeded_quota(self) -> MillstreamError | None:
        """The quota that slows the delivery down, if there is one."""
        return None if self._producer is None else exceeded_quota(self._producer)

    def start(self) -> None:
        """Start the producer's thread. Raises RuntimeError, OSError or UnsupportedError."""
        self._loop.start()

    @property
    def is_own_thread(self) -> bool:
        """True if the caller is the producer's thread."""
        return self._loop.is_own_thread

    def begin(self, lines: list[Line]) -> None:
        """Begin the next list."""
        self._is_split = False
        self._piece_bytes_max = RECORD_BYTES_MAX
        self._rejected_bytes = 0
        self._line_ends = []
        self._unsent.clear()
        self._count = 0
        self._settled = 0
        for _, group in groupby(lines, attrgetter("key")):
            run = _Run(self._count, list(group))
            self._unsent.append(run)
            self._count += len(run.lines)

    def advance(self) -> int:
        """Send and wait briefly. Returns how many more lines at the list's start are settled."""
        if not self._sent:
            self.error = None
            self._send()
        self._collect()
        if not self._sent:
            self._unsent = deque(sorted((*self._retries, *self._unsent)))
            self._retries.clear()
            if not self._unsent:
                self.error = None
            elif self._producer is not None and not isinstance(
                self.error, PermissionDeniedError | None
            ):
                self.close()  # the producer may have failed fatally, so replace it
                self._loop = _new_loop()
        starts = [run.start for run in (*self._retries, *islice(self._unsent, 1))]
        if self._sent:
            oldest, _ = self._sent[0]
            starts.append(oldest.start)
        before = self._settled
        self._settled = min(starts, default=self._count)
        return self._lines_before(self._settled) - self._lines_before(before)

    def _lines_before(self, index: int) -> int:
        """Return the number of lines whose records all precede an index."""
        return bisect_right(self._line_ends, index) if self._line_ends else index

    def close(self) -> None:
        """Abandon the unacknowledged lines, and stop the producer's thread."""
        producer, self._producer = self._producer, None
        if producer is not None:
            with suppress(MillstreamError):  # it has failed fatally
                producer.purge()
            producer.close(0)
        self._loop.stop()

    def _send(self) -> None:
        try:
            if self._producer is None:
                self._producer = Producer(thread=self._loop, **self._options)
                forget_exit(self._producer)
                ignore_failures(self._producer)
            # An error that concerns the topic is raised here, and is not blamed on a line.
            self._producer.partitions_for(self._topic)
            if not self._is_split:
                self._split_unsent(self._producer)
            while self._unsent:
                try:
                    self._send_first_run(self._producer)
                except (RecordTooLargeError, InvalidRequestError) as error:
                    self._narrow_first_run(error)
        except BufferFullError:
            pass
        except MillstreamError as error:
            self.error = error

    def _split_unsent(self, producer: Producer) -> None:
        """Replace the unsent lines that are too long with their pieces, and renumber the list."""
        if self._rejected_bytes:
            half = min(self._piece_bytes_max, self._rejected_bytes) // 2
            self._piece_bytes_max = max(_PIECE_BYTES_MIN, half)
        # One call for all runs, because it waits for the producer's thread.
        unsent = list(chain.from_iterable(run.lines for run in self._unsent))
        records = split_long_lines(self._topic, unsent, producer, self._piece_bytes_max)
        self._is_split = True
        self._rejected_bytes = 0
        if records is None:
            return
        indexes = (run.start + number for run in self._unsent for number in range(len(run.lines)))
        pieces = dict(zip(indexes, records, strict=True))
        counts = (len(pieces[index]) if index in pieces else 1 for index in range(self._count))
        new_indexes = list(accumulate(counts, initial=0))
        for _ in range(len(self._unsent)):
            run = self._unsent.popleft()
            lines = (pieces[run.start + number] for number in range(len(run.lines)))
            self._unsent.append(_Run(new_indexes[run.start], list(chain.from_iterable(lines))))
        self._line_ends = [new_indexes[end] for end in self._line_ends] or new_indexes[1:]
        self._settled = new_indexes[self._settled]
        self._count = new_indexes[-1]

    def _send_first_run(self, producer: Producer) -> None:
        """Pass the first unsent run to the producer. After an error, its rest remains first."""
        run = self._unsent[0]
        values, keys, timestamps_ms, headers = zip(*run.lines, strict=True)
        given_keys = keys if keys[0] else None
        receipts = Receipts()
        try:
            producer._send_many(
                receipts, self._topic, values, given_keys, None, headers, timestamps_ms
            )
        finally:
            self._unsent.popleft()
            buffered = 0
            for batch, place, positions in receipts.runs:
                part = run.part(buffered, buffered + len(positions))
                self._sent.append((part, Receipt((batch, place))))
                buffered += len(positions)
            if buffered < len(run.lines):
                self._unsent.appendleft(run.part(buffered))

    def _narrow_first_run(self, error: MillstreamError) -> None:
        """Halve a run that the producer rejects, until the line that causes the error is alone."""
        run = self._unsent.popleft()
        if half := len(run.lines) // 2:
            self._unsent.appendleft(run.part(half))
            self._unsent.appendleft(run.part(0, half))
        elif self._may_retry(run.start, run.lines[0], error):
            self._retry(run.start, run.lines[0])

    def _collect(self) -> None:
        deadline_s = Real.monotonic() + _RECEIPT_WAIT_S
        while self._sent:
            run, receipt = self._sent[0]
            try:
                first_error = receipt.exception(max(0.0, deadline_s - Real.monotonic()))
            except TimedOutError as late:
                self.error = late
                return
            self._sent.popleft()
            batch, place = receipt
            # The records of a batch share their result, unless the producer has split it.
            if first_error is None and not batch.parts:
                continue
            for number, line in enumerate(run.lines):
                error = batch.error_of(place + number)
                index = run.start + number
                if error is not None and self._may_retry(index, line, error):
                    self._retry(index, line)

    def _retry(self, index: int, line: Line) -> None:
        """The pieces of a line stay in one run, so that they share a batch again."""
        last = self._retries[-1] if self._retries else None
        if last and last.start + len(last.lines) == index and last.lines[0].key == line.key:
            last.lines.append(line)
        else:
            self._retries.append(_Run(index, [line]))

    def _may_retry(self, index: int, line: Line, error: MillstreamError) -> bool:
        """Note the error of a line. Returns False if the line is dropped."""
        if isinstance(error, RecordTooLargeError) and self._piece_bytes_max > _PIECE_BYTES_MIN:
            self._is_split = False
            self._rejected_bytes = max(self._rejected_bytes, len(line.value), 1)
            return True
        if not isinstance(error, InvalidRequestError | CorruptBatchError | RecordTooLargeError):
            self.error = error
            return True
        self.rejected += self._lines_before(index + 1) - self._lines_before(index)
        self._problems.note("rejected", f"topic {self._topic!r} rejected a log line: {error}")
        return False


def _new_loop() -> LoopThread:
    loop = LoopThread()
    loop.may_rest = False  # at exit, the handler is closed later than the SDK's other clients
    return loop
