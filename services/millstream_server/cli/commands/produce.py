"""``millstream produce``: sends the lines of stdin or of a file as records."""

import os
import stat
import sys
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager, nullcontext
from typing import Annotated, Any, BinaryIO

import typer

from millstream_server.cli.invocation.failures import (
    EXIT_FAILED,
    CommandError,
    UsageError,
    exit_code_of,
    sentence_of,
)
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_topic
from millstream_server.cli.invocation.output import Progress
from millstream_server.cli.records.record_format import unescape
from millstream_server.cli.records.record_input import JsonReader, LineReader, parse_headers
from millstream_server.cli.records.text_input import TextInput

_CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
_ACKS = ("all", "-1", "1", "0")
# The maximum number of pending sends. Beyond it, the command waits for the oldest, to limit memory.
_PENDING_MAX = 20_000
# The largest value that a topic allows, so that the topic's max.message.bytes is the only limit.
_RECORD_BYTES_MAX = 15 * 1024 * 1024
# Only this many invalid lines are reported individually.
_NOTED_FAILURES_MAX = 10


def produce(
    invocation: Invocation,
    topic: Annotated[
        str,
        typer.Argument(
            metavar="TOPIC", help="The topic to write to.", autocompletion=complete_topic
        ),
    ],
    file: Annotated[
        str,
        typer.Option("-f", "--file", metavar="FILE", help="The file to read, or `-` for stdin."),
    ] = "-",
    key: Annotated[
        str | None,
        typer.Option("-k", "--key", metavar="KEY", help="Use this key for every record."),
    ] = None,
    key_delimiter: Annotated[
        str | None,
        typer.Option(
            "-K",
            "--key-delimiter",
            metavar="TEXT",
            help="Split each line into a key and a value at the first occurrence of this "
            r"text, such as `:` or `\t`.",
        ),
    ] = None,
    headers: Annotated[
        list[str] | None,
        typer.Option("-H", "--header", metavar="NAME=VALUE", help="Add a header to every record."),
    ] = None,
    partition: Annotated[
        int | None,
        typer.Option(
            "-p",
            "--partition",
            metavar="N",
            help="Send every record to this partition. By default, the key determines the "
            "partition.",
            min=0,
        ),
    ] = None,
    codec: Annotated[
        str,
        typer.Option(
            "-z",
            "--compression",
            metavar="CODEC",
            help="The compression codec: `none`, `gzip`, `snappy`, `lz4` or `zstd`.",
        ),
    ] = "none",
    acks: Annotated[
        str,
        typer.Option(
            "--acks",
            metavar="ACKS",
            help="The acknowledgements to wait for: `all` for the whole ISR, 1 for the "
            "leader, or 0 for none.",
        ),
    ] = "all",
    empty_is_null: Annotated[
        bool, typer.Option("-Z", "--null", help="Send empty keys and values as null.")
    ] = False,
    from_json: Annotated[
        bool,
        typer.Option(
            "-J",
            "--json",
            help="Read each line as a JSON record, in the format of `millstream consume "
            "--format jsonl` or `kcat -J`. The record keeps its partition, key, value, "
            "headers and timestamp.",
        ),
    ] = False,
    raw: Annotated[
        bool,
        typer.Option(
            "--raw",
            help="Send the input unchanged. By default, input that starts with a byte-order mark "
            "is converted to UTF-8.",
        ),
    ] = False,
) -> None:
    """Send each line of stdin or a file as a record.

    With `--format json`, the command prints the partition and offset of each record. For example:

        millstream produce logs -f app.log -z zstd
    """
    if codec not in _CODECS:
        raise UsageError(f"-z {codec} is unknown: use one of {', '.join(_CODECS)}")
    if acks not in _ACKS:
        raise UsageError(f"--acks {acks} is unknown: use all, 1 or 0")
    try:
        delimiter = None if key_delimiter is None else unescape(key_delimiter)
        shared_headers = parse_headers(headers or ())
    except ValueError as error:
        raise UsageError(str(error)) from None
    if delimiter == b"":
        raise UsageError("-K needs a delimiter, such as -K : or -K '\\t'")
    if from_json and (key is not None or delimiter or headers or empty_is_null):
        raise UsageError("-J cannot be combined with -k, -K, -H or -Z")
    key_bytes = None if key is None else key.encode("utf-8", "surrogateescape")
    reader = LineReader(key_bytes, delimiter, empty_is_null)

    def read_text(line: bytes) -> dict[str, Any]:
        key, value = reader.read(line)
        return {"key": key, "value": value, "headers": shared_headers or None}

    json_reader = JsonReader()
    config: dict[str, object] = {"acks": acks, "compression.type": codec}
    if "message.max.bytes" not in invocation.properties:
        config["max.request.size"] = _RECORD_BYTES_MAX
    with (
        _open(file) as opened,
        _progress(invocation, topic, opened) as progress,
        invocation.producer(config) as producer,
    ):
        if opened.isatty():
            invocation.output.note(f"each line is a record for {topic}; press Ctrl-D to finish")
        lines = TextInput(opened, raw=raw)
        if lines.note:
            invocation.output.note(lines.note)
        sending = _Sending(invocation, producer, topic, partition, progress)
        sending.send_lines(lines, json_reader.read if from_json else read_text)
    for note in json_reader.notes():
        invocation.output.note(note)
    sending.report()


class _Sending:
    """Sends records and collects their results in order."""

    def __init__(
        self,
        invocation: Invocation,
        producer: Any,
        topic: str,
        partition: int | None,
        progress: Progress,
    ) -> None:
        self._invocation = invocation
        self._producer = producer
        # The timeout for the first result and, after the last line, between results. If the user
        # has set delivery.timeout.ms, only that timeout applies.
        given = "delivery.timeout.ms" in invocation.properties
        self._wait_s_max = None if given else invocation.timeout_s
        self._topic = topic
        self._partition = partition
        self._progress = progress
        # Line numbers and receipts.
        self._pending: deque[tuple[int, Any]] = deque()
        self._delivered = 0
        self._failed = 0
        # The line number, and the SDK's error or the reason why the line is invalid.
        self._first_failure: tuple[int, Any] | None = None
        # The error for each unknown partition, so that the producer waits for it only once.
        self._missing: dict[int, Any] = {}
        self._aborted = False
        # The last line that was read, if the command stopped before the end of its input.
        self._stopped_at: int | None = None

    def send_lines(
        self, lines: Iterable[bytes], read: Callable[[bytes], dict[str, Any] | None]
    ) -> None:
        """Send every line, then wait for all results. ``read`` converts a line to the arguments of
        ``send``, or to None if it holds no record. A line that is invalid or too large is counted
        as failed, and the others are sent. Raises CommandError if the first record is invalid,
        because the input then has another format."""
        number = 0
        try:
            for number, line in enumerate(lines, 1):
                self._send_line(number, line, read)
                self._progress.advance(len(line))
                self._settle(_PENDING_MAX)
                if self._aborted:
                    self._stopped_at = number
                    break
        except UnicodeDecodeError as error:
            self._fail(number + 1, f"the input is not valid {error.encoding.upper()}")
            self._stopped_at = number
        self._wait_for_results()

    def _send_line(
        self, number: int, line: bytes, read: Callable[[bytes], dict[str, Any] | None]
    ) -> None:
        try:
            record = read(line)
        except ValueError as error:
            problem = f"line {number} is not a record: {error}"
            if not (self._delivered or self._failed or self._pending):
                raise CommandError(f"{problem}; nothing was sent") from None
            if self._failed < _NOTED_FAILURES_MAX:
                self._invocation.output.note(problem)
            self._fail(number, str(error))
            return
        if record is None:
            return
        if self._invocation.dry_run:
            self._delivered += 1
        else:
            self._send(number, record)

    def _send(self, number: int, record: dict[str, Any]) -> None:
        from millstream import MillstreamError, RecordTooLargeError, UnknownPartitionError

        if self._partition is not None:
            record["partition"] = self._partition
        if record.get("partition") in self._missing:
            self._fail(number, self._missing[record["partition"]])
            return
        try:
            receipt = self._producer.send(self._topic, **record)
        except MillstreamError as error:
            self._fail(number, error)
            if isinstance(error, UnknownPartitionError) and self._partition is None:
                self._missing[record["partition"]] = error
            else:  # the other lines would fail in the same way
                self._aborted = not isinstance(error, RecordTooLargeError)
        else:
            self._pending.append((number, receipt))

    def _fail(self, number: int, error: Any) -> None:
        self._failed += 1
        if self._first_failure is None or number < self._first_failure[0]:
            self._first_failure = (number, error)

    def _wait_for_results(self) -> None:
        """Wait until every send has finished, or no result has arrived for too long."""
        waiting = len(self._producer)
        while waiting and not self._aborted:
            left = self._producer.flush(self._wait_s_max)
            self._aborted = left >= waiting
            waiting = left
        self._settle(0)
        if self._aborted:
            self._producer.purge()

    def _settle(self, pending_max: int) -> None:
        """Process finished sends. With more than ``pending_max`` unfinished ones, wait for the
        oldest."""
        from millstream import MillstreamError, PermissionDeniedError

        pending = self._pending
        while pending and (len(pending) > pending_max or pending[0][1].done()):
            number, receipt = pending.popleft()
            limit_s = None if self._delivered else self._wait_s_max
            try:
                metadata = receipt.result(0 if self._aborted else limit_s)
            except MillstreamError as error:
                is_denied = isinstance(error, PermissionDeniedError)
                self._aborted = self._aborted or is_denied or not receipt.done()
                self._fail(number, error)
                continue
            self._delivered += 1
            if not self._invocation.output.for_people:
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
        if self._first_failure is not None:
            number, error = self._first_failure
            text, code = str(error), EXIT_FAILED
            if not isinstance(error, str):
                text = sentence_of(error, self._invocation.bootstrap_servers)
                code = exit_code_of(error)
            if self._stopped_at is not None:
                text += f"; the input was not read after line {self._stopped_at}"
            first = f"line {number}" if self._failed == 1 else f"the first is line {number}"
            raise CommandError(
                f"{self._failed} of {self._failed + self._delivered} records were not sent"
                f" ({first}): {text}",
                code,
            )
        verb = "would send" if self._invocation.dry_run else "sent"
        noun = "record" if self._delivered == 1 else "records"
        self._invocation.output.note(f"{verb} {self._delivered} {noun} to {self._topic}")


def _progress(
    invocation: Invocation, topic: str, file: BinaryIO
) -> AbstractContextManager[Progress]:
    if file.isatty():  # a progress bar would overwrite the user's typing
        return nullcontext(Progress(None, None))
    return invocation.output.progress(f"sending to {topic}", _size(file), "bytes")


def _open(path: str) -> BinaryIO:
    if path != "-":
        return open(path, "rb")
    # Duplicate the descriptor, so that closing the file does not close stdin.
    return os.fdopen(os.dup(sys.stdin.fileno()), "rb")


def _size(file: BinaryIO) -> int | None:
    found = os.fstat(file.fileno())
    return found.st_size if stat.S_ISREG(found.st_mode) else None
