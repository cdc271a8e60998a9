"""Decodes the records of a consumer as brokers decode hits, with schemas from ``GetSchema``."""

from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import cached_property
from time import monotonic
from typing import TYPE_CHECKING, Self

from millstream.record.schema_ids import KEY_SCHEMA_HEADER, VALUE_SCHEMA_HEADER, SchemaKey
from millstream_server.cli.records.decoded_output import DecodedColumn
from millstream_server.cli.records.record_columns import Headers, RecordColumns

if TYPE_CHECKING:
    from millstream import Admin, DecodedData
    from millstream_server.schemas.decoding.decoder import Decoder

_LOOKUPS_KEPT = 1000
# A schema can be imported, and a broker can return, while a command follows a topic.
_RETRY_S = 30.0
# Binary numbers and random bytes can look like a new id in every record, and each costs a request.
_MISSES_PER_COLUMN_MAX = 10


class RecordDecoder:
    """Connects when it first needs a schema. A failed lookup is the problem of the records that
    need it, and never stops a command. With ``expects_schemas``, a binary value that names no
    schema has a problem too. Use it as a context manager."""

    def __init__(
        self,
        connect: "Callable[[], Admin]",
        warn: Callable[[str], None],
        *,
        expects_schemas: bool = False,
    ) -> None:
        self._expects_schemas = expects_schemas
        self._connect = connect
        self._warn = warn
        self._resources = ExitStack()
        self._decoders: dict[SchemaKey, Decoder] = {}
        # When to look for a schema again, and why the lookup failed, unless it found nothing.
        self._misses: dict[SchemaKey, tuple[float, str]] = {}
        # The same for all schemas, so that the records of a batch do not each wait for a timeout.
        self._outage = 0.0, ""
        self._misses_left = 0
        self._has_warned = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._resources.close()

    def record(
        self, key: bytes | None, value: bytes | None, headers: Headers
    ) -> "tuple[DecodedData | None, DecodedData | None]":
        """Decode the key and the value of a record."""
        (decoded_key,) = self._column([key], [headers], KEY_SCHEMA_HEADER) or [None]
        (decoded_value,) = self._column([value], [headers], VALUE_SCHEMA_HEADER) or [None]
        return decoded_key, decoded_value

    def batch(self, batch: RecordColumns) -> tuple[DecodedColumn, DecodedColumn]:
        """Decode the keys and the values of a batch."""
        return (
            self._column(batch.keys, batch.headers, KEY_SCHEMA_HEADER),
            self._column(batch.values, batch.headers, VALUE_SCHEMA_HEADER),
        )

    def _column(
        self, items: Sequence[bytes | None] | None, headers: Sequence[Headers] | None, name: str
    ) -> DecodedColumn:
        expects_schemas = self._expects_schemas and name == VALUE_SCHEMA_HEADER
        if not items or not (expects_schemas or _may_name_schema(items, headers or (), name)):
            return None
        from millstream import DecodedData
        from millstream_server.logs.masking.binary import is_binary
        from millstream_server.schemas.decoding.limits import TextBudget
        from millstream_server.schemas.decoding.records import decode_part

        budget, self._misses_left = TextBudget(), _MISSES_PER_COLUMN_MAX
        column: list[DecodedData | None] = []
        for data, own_headers in zip(items, headers or [()] * len(items), strict=True):
            part = decode_part(data, own_headers, name, self, budget)
            if (
                expects_schemas
                and not part.names_schema
                and is_binary(data or b"", is_log_topic=False)
            ):
                part = part._replace(problem="it is binary, and names no schema")
            failure = "" if part.unknown is None else self._misses[part.unknown][1]
            text = None if part.text is None else part.text.decode()
            decoded = DecodedData(text, part.schema_id, failure or part.problem)
            column.append(decoded if part.names_schema else None)
        return column

    def decoder(self, key: SchemaKey) -> "Decoder | None":
        """Return the decoder for an id or a GUID, or None if it is not available."""
        if key not in self._decoders and self._misses.get(key, (0.0,))[0] <= monotonic():
            for lookups in (self._decoders, self._misses):
                if len(lookups) >= _LOOKUPS_KEPT:
                    lookups.clear()
            self._look_up(key)
        return self._decoders.get(key)

    def _look_up(self, key: SchemaKey) -> None:
        from uuid import UUID

        from millstream import (
            InvalidRequestError,
            MillstreamError,
            PermissionDeniedError,
            UnknownResourceError,
        )
        from millstream_server.cli.admin.schema_sources import load_registered
        from millstream_server.schemas.decoding.decoder import Decoder

        name = key if isinstance(key, int) else UUID(bytes=key)
        if monotonic() < self._outage[0]:
            self._misses[key] = self._outage
            return
        if not self._misses_left:
            self._misses[key] = 0.0, "too many records in its batch name unknown schemas"
            return
        try:
            self._decoders[key] = Decoder(load_registered(self._admin, name))
            return
        except UnknownResourceError, InvalidRequestError:  # Some bytes are not a possible id.
            self._misses[key] = monotonic() + _RETRY_S, ""
        except MillstreamError as error:
            failure = f"the schema could not be looked up: {error.message or error.code}"
            self._misses[key] = monotonic() + _RETRY_S, failure
            if not isinstance(error, PermissionDeniedError):
                self._outage = self._misses[key]
            if not self._has_warned:
                self._has_warned = True
                self._warn(f"warning: some records are not decoded, because {failure}")
        self._misses_left -= 1

    @cached_property
    def _admin(self) -> "Admin":
        return self._resources.enter_context(self._connect())


def _may_name_schema(items: Sequence[bytes | None], headers: Sequence[Headers], name: str) -> bool:
    """Rule out a batch of logs without running Python code for each record."""
    return min(filter(None, items), default=b"").startswith(b"\0") or any(
        found == name for distinct in set(headers) for found, _ in distinct
    )
