"""Sends the lines of ``produce``, and reports those that fail.

A running program cannot repeat its output, and dies if its pipe is closed. So the sender waits for
the cluster as long as the input has a writer. Otherwise it fails after a timeout. The first
connection always has a timeout, because a wrong address looks the same as an outage.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from time import monotonic, sleep, time
from typing import Any, Self

from millstream import (
    MillstreamError,
    PermissionDeniedError,
    Producer,
    RecordTooLargeError,
    TimedOutError,
    UnavailableError,
    UnknownPartitionError,
    UnknownTopicError,
)
from millstream.shared.tooling.producers import buffer_bytes
from millstream.shared.wording import plural
from millstream_server.cli.commands.records.graceful_stop import GracefulStop
from millstream_server.cli.commands.records.input_source import InputSource
from millstream_server.cli.invocation.failures import (
    EXIT_FAILED,
    EXIT_INTERRUPTED,
    CommandError,
    exit_code_of,
    sentence_of,
)
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import ProgressBar

# Records never expire, and a quiet topic's metadata is kept, because buffering requires it.
_PIPE_SETTINGS = dict.fromkeys(("delivery.timeout.ms", "metadata.max.age.ms"), 2**53)
# About the memory of a pending line's receipt. The receipts may use as much as buffer.memory.
_RECEIPT_BYTES = 256
# Only this many invalid lines are reported individually.
_NOTED_FAILURES_MAX = 10
_CHECK_PERIOD_S = 1.0
# A failover takes less time than this, so a longer time without a result is reported.
_STALL_S = 10.0
_RETRY_PAUSE_S = 0.1
_PAUSED = "no more lines can be buffered, so the input is not read until the cluster accepts them"


@dataclass
class _Failures:
    """A count of failed lines, and the first of them."""

    count: int = 0
    number: int = 0
    # The SDK's error, or the reason why the line is invalid.
    error: Any = None

    def add(self, number: int, error: Any) -> None:
        if not self.count or number < self.number:
            self.number, self.error = number, error
        self.count += 1

    def describe(self, bootstrap_servers: str) -> str:
        first = f"line {self.number}" if self.count == 1 else f"the first is line {self.number}"
        error = self.error
        reason = error if isinstance(error, str) else sentence_of(error, bootstrap_servers)
        return f"({first}): {reason}"


class LineSender:
    """Sends records and collects their results in order. Use it as a context manager."""

    def __init__(
        self,
        invocation: Invocation,
        config: Mapping[str, object],
        source: InputSource,
        stop: GracefulStop,
        topic: str,
        partition: int | None,
    ) -> None:
        """Connect a producer with the settings in ``config``."""
        self._invocation = invocation
        self._source = source
        self._stop = stop
        config = {**config, **(_PIPE_SETTINGS if source.size is None else {})}
        self.producer = self._connect(config)
        self._pending_max = buffer_bytes(self.producer) // _RECEIPT_BYTES
        # If the user has set delivery.timeout.ms, only that timeout applies.
        given = "delivery.timeout.ms" in invocation.properties
        self._wait_s_max = None if given else invocation.timeout_s
        self._topic = topic
        self._partition = partition
        # Line numbers and receipts.
        self._pending: deque[tuple[int, Any]] = deque()
        self._delivered = 0
        self._failures = _Failures()
        self._unreported = _Failures()
        # The error for each unknown partition, so that the producer waits for it only once.
        self._missing: dict[int, Any] = {}
        # The partition of the last record without a key, and the millisecond after its send.
        self._keyless_partition = 0
        self._keyless_ms = 0
        self._aborted = False
        # The last line that was read, if the command stopped before the end of its input.
        self._stopped_at: int | None = None
        self._checked_s = self._progressed_s = monotonic()
        # The oldest pending line at the last check.
        self._oldest: int | None = None
        # The messages about the current stall that have been printed.
        self._announced: set[str] = set()
        source.on_wait = self._check
        stop.count_waiting = lambda: len(self.producer)

    def _connect(self, config: Mapping[str, object]) -> Producer:
        invocation = self._invocation
        try:
            return invocation.producer(config)
        except UnavailableError as error:
            text = f"{invocation.explain(error)}; nothing was sent"
            if "default.api.timeout.ms" in invocation.properties:  # It overrides --timeout.
                advice = "raise default.api.timeout.ms"
            else:
                advice = "raise --timeout, as in `--timeout 24h`"
            if "setting" not in error.details:  # Waiting does not fix a wrong setting.
                text += f"; to wait longer for the first connection, {advice}"
            raise CommandError(text, exit_code_of(error)) from error
        except KeyboardInterrupt:
            invocation.output.warn("millstream: stopped before connecting; nothing was sent")
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: Any, error: BaseException | None, traceback: Any) -> None:
        """Close the producer. After Ctrl-C or SIGTERM, report the lines that were dropped."""
        self.producer.__exit__(kind, error, traceback)
        if not isinstance(error, KeyboardInterrupt):
            return
        self._settle()
        try:
            self.report()
        except CommandError as failure:
            raise CommandError(failure.message, EXIT_INTERRUPTED) from None

    def send_lines(
        self,
        lines: Iterable[bytes],
        read: Callable[[bytes], dict[str, Any] | None],
        progress: ProgressBar,
    ) -> None:
        """Send every line, then wait for all results. ``read`` converts a line to the arguments of
        ``send``, or to None if it holds no record. A line that is invalid or too large is counted
        as failed, and the others are sent. Raises CommandError if the first record is invalid,
        because the input then has another format."""
        handled = 0
        try:
            for number, line in enumerate(lines, 1):
                if self._stop.signal_number and not line.endswith(b"\n"):
                    self._fail(number, "the line was incomplete when the input was interrupted")
                else:
                    self._send_line(number, line, read)
                handled = number
                progress.advance(len(line))
                self._settle()
                if len(self._pending) > self._pending_max:
                    self._wait_for_memory()
                if self._aborted:
                    self._stopped_at = number
                    break
        except UnicodeDecodeError as error:
            self._fail(handled + 1, f"the input is not valid {error.encoding.upper()}")
            self._stopped_at = handled
        except KeyboardInterrupt:
            self._stopped_at = handled
            raise
        if self._source.is_abandoned:
            self._stopped_at = handled
        self._wait_for_results()

    def _send_line(
        self, number: int, line: bytes, read: Callable[[bytes], dict[str, Any] | None]
    ) -> None:
        try:
            record = read(line)
        except ValueError as error:
            problem = f"line {number} is not a record: {error}"
            if not (self._delivered or self._failures.count or self._pending):
                raise CommandError(f"{problem}; nothing was sent") from None
            if self._failures.count < _NOTED_FAILURES_MAX:
                self._invocation.output.warn(problem)
                self._failures.add(number, str(error))
            else:
                self._fail(number, str(error))
            return
        if record is None:
            return
        if self._invocation.dry_run:
            self._delivered += 1
        else:
            self._send(number, record)

    def _send(self, number: int, record: dict[str, Any]) -> None:
        if self._partition is not None:
            record["partition"] = self._partition
        if record.get("partition") in self._missing:
            self._fail(number, self._missing[record["partition"]])
            return
        is_keyless = record["key"] is None and record.get("partition") is None
        if is_keyless and int(time() * 1000) == self._keyless_ms:
            # Timestamps give the order of the input only if the partition changes between them.
            record["partition"] = self._keyless_partition
        try:
            receipt = self._buffer(record)
        except MillstreamError as error:
            self._fail(number, error)
            if isinstance(error, UnknownPartitionError) and self._partition is None:
                self._missing[record["partition"]] = error
            else:  # the other lines would fail in the same way
                self._aborted = not isinstance(error, RecordTooLargeError)
        else:
            self._pending.append((number, receipt))
            if is_keyless:
                self._keyless_partition = receipt.batch.partition
                self._keyless_ms = int(time() * 1000)

    @property
    def _keeps_waiting(self) -> bool:
        """False if --timeout applies. A partly sent file has all of delivery.timeout.ms."""
        source = self._source
        return source.has_writer or bool(source.size and self._delivered and self._pending)

    def _buffer(self, record: dict[str, Any]) -> Any:
        """Pass a record to the producer, and return its receipt."""
        while True:
            try:
                return self.producer.send(self._topic, **record)
            except MillstreamError as error:
                is_missing = isinstance(error, UnknownTopicError | UnknownPartitionError)
                if is_missing or not (error.retriable and self._keeps_waiting):
                    raise
            self._announce(_PAUSED)
            self._check()
            sleep(_RETRY_PAUSE_S)

    def _wait_for_memory(self) -> None:
        """Leave the input unread until fewer lines are pending."""
        waited_s = 0.0
        while len(self._pending) > self._pending_max and not self._aborted:
            try:
                self._pending[0][1].exception(_CHECK_PERIOD_S)
            except TimedOutError:
                if self._announced:
                    self._announce(_PAUSED)
                if self._wait_s_max is not None and not self._keeps_waiting:
                    waited_s += _CHECK_PERIOD_S
                    self._aborted = waited_s >= self._wait_s_max
            self._settle()
            self._check()

    def _check(self) -> None:
        """Report new results, and the beginning and the end of a stall."""
        now_s = monotonic()
        if now_s - self._checked_s < _CHECK_PERIOD_S:
            return
        self._checked_s = now_s
        self._settle()
        oldest = self._pending[0][0] if self._pending else None
        if oldest is None or oldest != self._oldest:
            self._oldest, self._progressed_s = oldest, now_s
        else:
            if now_s - self._progressed_s >= _STALL_S:
                self._announce_stall()
            self._remove_failed()
        self._report_new_failures()
        self._invocation.output.stdout.flush()

    def _announce_stall(self) -> None:
        number, receipt = self._pending[0]
        try:
            receipt.exception(0)
        except TimedOutError as error:
            if not self._announced:
                self._announce(f"buffering the input from line {number} on: {error.message}")

    def _announce(self, text: str) -> None:
        if text not in self._announced:
            self._announced.add(text)
            self._invocation.output.note(text)

    def _remove_failed(self) -> None:
        """Find the lines that have failed behind a line whose partition is unavailable."""
        for _ in range(len(self._pending)):
            number, receipt = self._pending.popleft()
            if receipt.done() and (error := receipt.exception()):
                self._fail(number, error)
            else:
                self._pending.append((number, receipt))

    def _fail(self, number: int, error: Any) -> None:
        self._failures.add(number, error)
        self._unreported.add(number, error)

    def _report_new_failures(self) -> None:
        failures, self._unreported = self._unreported, _Failures()
        if failures.count:
            subject = f"{failures.count} {plural(failures.count, 'record was', 'records were')}"
            reason = failures.describe(self._invocation.bootstrap_servers)
            self._invocation.output.warn(f"millstream: {subject} not sent {reason}")

    def _wait_for_results(self) -> None:
        """Wait until every send has finished, or no result has arrived for too long."""
        waiting = len(self.producer)
        while waiting and not self._aborted:
            left = self.producer.flush(self._wait_s_max)
            self._aborted = left >= waiting
            waiting = left
        self._stop.finish()
        self._settle(everything=True)
        if self._aborted:
            self.producer.purge()

    def _settle(self, *, everything: bool = False) -> None:
        """Process the finished sends in order. With ``everything``, the unfinished ones fail."""
        pending = self._pending
        while pending and (everything or pending[0][1].done()):
            number, receipt = pending.popleft()
            try:
                metadata = receipt.result(0 if self._aborted else None)
            except MillstreamError as error:
                self._aborted |= isinstance(error, PermissionDeniedError)
                self._fail(number, error)
                continue
            self._delivered += 1
            if self._announced:
                self._announced.clear()
                self._invocation.output.note(f"{self._topic} accepts records again")
            if not self._invocation.output.prints_tables:
                self._invocation.output.json_line(
                    {
                        "topic": metadata.topic,
                        "partition": metadata.partition,
                        "offset": metadata.offset,
                        "timestampMs": metadata.timestamp_ms,
                    }
                )

    def report(self) -> None:
        """Print how many records were sent. Raises CommandError if any record failed."""
        failures = self._failures
        unread = ""
        if self._stopped_at is not None:
            unread = f"; the input was not read after line {self._stopped_at}"
        if failures.count:
            text = failures.describe(self._invocation.bootstrap_servers) + unread
            if self._missing:
                text += "; -p 0 sends all records to one partition"
            total = failures.count + self._delivered
            code = EXIT_FAILED if isinstance(failures.error, str) else exit_code_of(failures.error)
            raise CommandError(f"{failures.count} of {total} records were not sent {text}", code)
        verb = "would send" if self._invocation.dry_run else "sent"
        noun = plural(self._delivered, "record")
        output = self._invocation.output
        show = output.warn if unread and self._source.is_pipe else output.note
        show(f"{verb} {self._delivered} {noun} to {self._topic}{unread}")
