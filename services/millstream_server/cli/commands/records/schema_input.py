"""Decides whether ``produce`` encodes its lines with the topic's schemas, and encodes them.

Scripts rely on lines being sent unchanged, so encoding needs ``--schema``. It is the default only
where the topic would reject a line without a schema.
"""

import json
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from millstream import UnknownResourceError
from millstream.shared.tooling.producers import if_subject_exists, topic_configs
from millstream_server.cli.commands.records.record_input import LineReader
from millstream_server.cli.invocation.failures import CommandError, UsageError, exit_code_of
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Output

if TYPE_CHECKING:
    from millstream import Admin, Producer, SubjectInfo
    from millstream_server.schemas.encoding import Encoder

# Its definition is not imported, because the metadata's modules would delay every start.
_REQUIRED_SETTING = "value.schema.required"
# After this time, the first send reports why the cluster does not respond.
_METADATA_TIMEOUT_MS = 3_000


@dataclass(frozen=True)
class SchemaChoice:
    """The options of ``produce`` that select schemas. Each of them asks for encoding."""

    is_wanted: bool = False
    subject: str = ""
    version: int | None = None
    message: str = ""
    key_message: str = ""

    def __bool__(self) -> bool:
        return self != SchemaChoice()


@dataclass(frozen=True)
class RecordEncoder:
    """Encodes the key and the value of a line."""

    value: "Encoder"
    key: "Encoder | None"
    # True if a value with a schema's prefix stays unchanged, with its key. JSON has no zero byte.
    passes_encoded: bool

    def encode_line(
        self, reader: LineReader, line: bytes
    ) -> tuple[bytes | None, bytes | None] | None:
        """Return the key and the value, or None for a blank line. Raises ValueError."""
        key, value = reader.read(line)
        if self.passes_encoded and value and value[0] == 0:
            return key, value
        key, value = reader.read(line.removesuffix(b"\n").removesuffix(b"\r"))
        if not line.strip() and (value is not None or key is None):
            return None
        if key is not None and self.key is not None:
            key = _encoded_key(self.key, _text_of(key))
        return key, None if value is None else self.value(_text_of(value))


def encoder_of(
    invocation: Invocation, topic: str, choice: SchemaChoice, *, has_keys: bool
) -> RecordEncoder:
    """Return the encoder for the lines. Raises CommandError."""
    with invocation.admin() as admin:
        subjects = admin.list_subjects(topic=topic)
        subject = choice.subject or f"{topic}-value"
        try:
            value = _encoder(invocation, admin, subject, choice.version, choice.message)
        except UnknownResourceError as error:
            advice = _advice(subject, subjects)
            raise CommandError(
                f"{error.message.rstrip('.')}; {advice}", exit_code_of(error)
            ) from None
        key = None
        if has_keys and (choice.key_message or f"{topic}-key" in [each.name for each in subjects]):
            key = _encoder(invocation, admin, f"{topic}-key", None, choice.key_message, "key-")
    return RecordEncoder(value, key, passes_encoded=not choice)


def is_schema_required(producer: "Producer", topic: str) -> bool:
    """Return True if the topic rejects values without a schema.

    Every run asks this, so it makes no call of its own. It waits only for the metadata that the
    first send needs too. After an error, the broker still checks the records.
    """
    return topic_configs(producer, topic, _METADATA_TIMEOUT_MS).get(_REQUIRED_SETTING) == "true"


@contextmanager
def hinting_at_schema(output: Output, producer: "Producer", topic: str) -> Iterator[None]:
    """While lines are sent unchanged, print a hint if the topic turns out to have a schema.

    The command never waits for the lookup.
    """
    hint = f"{topic} has a schema, but the lines are sent unchanged; --schema encodes them"
    lookup = if_subject_exists(producer, f"{topic}-value", lambda: output.note(hint))
    try:
        yield
    finally:
        lookup.cancel()


def _advice(subject: str, subjects: Sequence["SubjectInfo"]) -> str:
    names = [each.name for each in subjects]
    if subject in names:
        return f"`millstream schema list {subject}` lists its versions"
    if names:
        return f"choose one of {', '.join(names)} with --subject"
    return "`millstream schema register` adds a schema"


def _encoder(
    invocation: Invocation,
    admin: "Admin",
    subject: str,
    number: int | None,
    message: str,
    option_prefix: str = "",
) -> "Encoder":
    from millstream_server.cli.admin.schema_sources import load_source
    from millstream_server.schemas.encoding import EncodingError, encoder_for
    from millstream_server.schemas.formats.model import InvalidSchemaError

    version = admin.describe_schema_version(subject, number).version
    label = f"version {version.version} of {subject}"
    option = f"--{option_prefix}message"
    source = load_source(admin, version.id)
    try:
        encoder = encoder_for(version.id, version.type, source, message)
    except EncodingError as error:
        advice = f"; pass {option}" if version.type == "PROTOBUF" else ""
        raise UsageError(f"cannot encode with {label}: {error}{advice}") from None
    except InvalidSchemaError as error:
        raise CommandError(f"cannot encode with {label}: {error}") from None
    if version.type == "PROTOBUF":
        from millstream_server.schemas.encoding.protobuf import message_names

        first, *others = message_names(source)
        if others:
            chosen = f"the message {message or first}"
            label += f", as {chosen}"
            encoder = _with_advice(
                encoder, f"it was read as {chosen}, and {option} selects another"
            )
    invocation.output.note(f"encoding with {label}")
    return encoder


def _with_advice(encode: "Encoder", advice: str) -> "Encoder":
    def advising(text: str) -> bytes:
        try:
            return encode(text)
        except ValueError as error:
            raise ValueError(f"{error} ({advice})") from None

    return advising


def _encoded_key(encode: "Encoder", text: str) -> bytes:
    """A key is JSON, but a string needs no quotes."""
    try:
        return encode(text)
    except ValueError as error:
        with suppress(ValueError):
            return encode(json.dumps(text, ensure_ascii=False))
        raise ValueError(f"its key is invalid: {error}") from None


def _text_of(data: bytes) -> str:
    try:
        # Files that were concatenated may have a byte-order mark at the start of any line.
        return data.decode("utf-8-sig")
    except UnicodeDecodeError:
        raise ValueError("it is not UTF-8: save the file as UTF-8") from None
