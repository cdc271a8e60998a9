"""``millstream produce``: sends the lines of stdin or of a file as records."""

import io
import shlex
from contextlib import AbstractContextManager, ExitStack, nullcontext
from pathlib import Path
from typing import Annotated, Any

import typer

from millstream.record.queue_headers import NOT_BEFORE
from millstream.record.schema_ids import VALUE_SCHEMA_HEADER
from millstream.shared.limits import RECORD_BYTES_MAX
from millstream_server.cli.commands.records.graceful_stop import GracefulStop
from millstream_server.cli.commands.records.input_advice import with_advice
from millstream_server.cli.commands.records.input_source import InputSource, TextInput
from millstream_server.cli.commands.records.record_input import (
    JsonReader,
    LineReader,
    parse_headers,
)
from millstream_server.cli.invocation.durations import duration_or_zero_ms
from millstream_server.cli.invocation.failures import CommandError, UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_topic
from millstream_server.cli.invocation.output import ProgressBar
from millstream_server.cli.invocation.wall_clock import now_ms
from millstream_server.cli.records.record_format import unescape
from millstream_server.logs.entries.decompression import compression_of

_CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
_ACKS = ("all", "-1", "1", "0")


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
    delay: Annotated[
        str,
        typer.Option(
            "--delay",
            metavar="DURATION",
            help="Queues deliver each record only this long after it is sent, such as `10m`.",
        ),
    ] = "",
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
            "--format jsonl`, `millstream search` or `kcat -J`. The record keeps its partition, "
            "key, value, headers and timestamp.",
        ),
    ] = False,
    raw: Annotated[
        bool,
        typer.Option(
            "--raw",
            help="Send the input unchanged. By default, input that starts with a byte-order mark "
            "is converted to UTF-8, a compressed file is not split into records, and lines are "
            "encoded if the topic requires a schema.",
        ),
    ] = False,
    schema: Annotated[
        bool,
        typer.Option(
            "--schema",
            help="Encode each line of JSON with the latest schema of `TOPIC-value`, and its key "
            "with that of `TOPIC-key` if it exists. The next four options imply this.",
        ),
    ] = False,
    subject: Annotated[
        str, typer.Option("--subject", metavar="SUBJECT", help="Encode values with this subject.")
    ] = "",
    schema_version: Annotated[
        int | None,
        typer.Option(
            "--schema-version", metavar="N", help="Encode values with this version.", min=1
        ),
    ] = None,
    message: Annotated[
        str, typer.Option("--message", metavar="NAME", help="The Protobuf message of the values.")
    ] = "",
    key_message: Annotated[
        str, typer.Option("--key-message", metavar="NAME", help="The Protobuf message of the keys.")
    ] = "",
) -> None:
    """Send each line of stdin or a file as a record.

    For logs, use `millstream ship`, which keeps their times and joins stack traces.

    The command fails if it cannot connect within `--timeout`. To start it during an outage, pass a
    long one, such as `--timeout 24h`. Once connected, it outlasts any outage while a program writes
    to its pipe. It buffers lines up to `buffer.memory`, and then pauses reading.

    After Ctrl-C or SIGTERM, it reads a pipe for up to 5 more seconds, and then waits up to
    `--timeout` for the cluster. A second signal discards the unsent lines.

    With `--schema`, a line that does not fit the schema fails, and no field is dropped. For Avro,
    write unions as plain values, decimals as numbers or strings, times in ISO 8601, and bytes in
    Base64. For Protobuf, use its standard JSON mapping.

    With `--format json`, the command prints the partition and offset of each record. For example:

        millstream produce orders -f orders.jsonl -z zstd
        millstream produce orders -f orders.jsonl --schema
    """
    from millstream_server.cli.commands.records.line_sender import LineSender
    from millstream_server.cli.commands.records.schema_input import (
        SchemaChoice,
        encoder_of,
        hinting_at_schema,
        is_schema_required,
    )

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
    if from_json and delay:
        raise UsageError("-J cannot be combined with --delay")
    choice = SchemaChoice(schema, subject, schema_version, message, key_message)
    is_verbatim = raw or from_json or any(name == VALUE_SCHEMA_HEADER for name, _ in shared_headers)
    if choice and is_verbatim:
        raise UsageError(f"--schema cannot be combined with -J, --raw or -H {VALUE_SCHEMA_HEADER}")
    delay_ms = duration_or_zero_ms("--delay", delay or "0")
    key_bytes = None if key is None else key.encode("utf-8", "surrogateescape")
    reader = LineReader(key_bytes, delimiter, empty_is_null)
    encoder = None

    def read_text(line: bytes) -> dict[str, Any] | None:
        if encoder is None:
            key, value = reader.read(line)
        elif (encoded := encoder.encode_line(reader, line)) is not None:
            key, value = encoded
        else:
            return None
        due = [(NOT_BEFORE, b"%d" % (now_ms() + delay_ms))] if delay_ms else []
        return {"key": key, "value": value, "headers": [*shared_headers, *due] or None}

    json_reader = JsonReader()
    config: dict[str, object] = {"acks": acks, "compression.type": codec}
    if "message.max.bytes" not in invocation.properties:
        config["max.request.size"] = RECORD_BYTES_MAX  # Only the topic's limit applies.
    with InputSource.open(file) as source, GracefulStop(invocation, source) as stop:
        if file != "-" and source.size and not (raw or from_json):
            _reject_compressed_file(file, topic)
        with (
            _progress(invocation, topic, source) as progress,
            LineSender(invocation, config, source, stop, topic, partition) as sender,
            ExitStack() as hints,
        ):
            if not is_verbatim and (choice or is_schema_required(sender.producer, topic)):
                has_keys = key is not None or delimiter is not None
                encoder = encoder_of(invocation, topic, choice, has_keys=has_keys)
            elif not (is_verbatim or invocation.output.quiet):
                hints.enter_context(hinting_at_schema(invocation.output, sender.producer, topic))
            if source.isatty():
                invocation.output.note(f"each line is a record for {topic}; press Ctrl-D to finish")
            text = TextInput(io.BufferedReader(source), raw=raw)
            if text.note:
                invocation.output.note(text.note)
            lines = (
                text
                if raw or from_json or encoder
                else with_advice(text, invocation.output.note, now_ms())
            )
            sender.send_lines(lines, json_reader.read if from_json else read_text, progress)
        for note in json_reader.notes():
            invocation.output.note(note)
        sender.report()


def _reject_compressed_file(path: str, topic: str) -> None:
    """Raise CommandError if splitting a file at line feeds would leave unreadable fragments."""
    with Path(path).open("rb") as file:
        start = file.tell()  # On macOS, /dev/stdin shares its position with stdin.
        first, second = file.readline(RECORD_BYTES_MAX), file.readline(RECORD_BYTES_MAX)
        file.seek(start)
    if (codec := compression_of(first)) and second and not compression_of(second):
        command = shlex.join(["millstream", "ship", path, "--topic", topic])
        raise CommandError(
            f"{path} is compressed with {codec}, so nothing was sent: "
            f"`{command}` sends its lines, and --raw sends the compressed bytes"
        )


def _progress(
    invocation: Invocation, topic: str, source: InputSource
) -> AbstractContextManager[ProgressBar]:
    if source.isatty():  # a progress bar would overwrite the user's typing
        return nullcontext(ProgressBar(None, None))
    return invocation.output.progress(f"sending to {topic}", source.size, "bytes")
