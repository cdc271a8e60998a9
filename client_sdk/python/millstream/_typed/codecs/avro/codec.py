"""The codec of a Pydantic model or a dataclass."""

import json
import re
from collections.abc import Callable, Iterable, Iterator
from operator import attrgetter, itemgetter
from typing import Any

from millstream._errors import IncompatibleSchemaError, InvalidRequestError
from millstream._typed.codecs.avro.classes import CONSTRAINTS, shape_of
from millstream._typed.codecs.avro.fitting import Fit, check_ints
from millstream._typed.codecs.avro.reading import is_unrelated, reader_of
from millstream._typed.codecs.avro.scalars import Rejected
from millstream._typed.codecs.avro.schema import schema_of
from millstream._typed.codecs.avro.shapes import (
    EnumShape,
    Kind,
    RecordShape,
    Scalar,
    branches_of,
    describe,
    shapes_in,
)
from millstream._typed.codecs.avro.writing import writer_of
from millstream._typed.codecs.keys import KEY_TYPES
from millstream._typed.codecs.model import Reader
from millstream.record.schema_ids import Framed
from millstream.shared.avro.reading import datum_reader
from millstream.shared.avro.schemas import Node, full_name, is_recursive, parse
from millstream.shared.avro.writing import datum_writer
from millstream.shared.schema_definitions import Definition
from millstream.v1 import schema_service_pb2 as pb

_KEY_KINDS = (Kind.NULL, Kind.STR, Kind.INT, Kind.UUID, Kind.BYTES, Kind.DATE)
# Every number beyond 32 bits begins with these bytes. Most payloads need no further check.
_LONG_NUMBER = re.compile(rb"[\x80-\xff]{4}[\x10-\xff]")
_HOOKS_RUN_AGAIN = (
    "in a consumer, where constraints, validators and __post_init__ apply to the stored fields; "
    "they must accept these unchanged, so convert any input before you create the object"
)


class AvroCodec:
    """Derives a class's schema. The constructor raises TypeError or ImportError."""

    message_indexes: tuple[int, ...] | None = None

    def __init__(self, value_type: type[Any]) -> None:
        self._name = value_type.__name__
        self._shape = shape = shape_of(value_type)
        self._convert = writer_of(shape)
        own = parse(json.dumps(schema_of(shape)), ())
        self._write = datum_writer(own, itemgetter("name"))
        try:
            self._read_own = self._reader_of(own)
            self._read_datum = datum_reader(own) if is_recursive(own) else None
        except ValueError as error:
            raise TypeError(f"{self._name} cannot be stored: {error}") from None

    def definitions(
        self, latest: pb.Schema | None, dependencies: Iterable[str] = ()
    ) -> Iterator[Definition]:
        """Yield the schema with the classes' names, and then with those of the latest version.

        Avro treats a new name as incompatible, but renaming a class must not break its topic. The
        namespace is kept too, because Java's readers find their class by it.
        """
        if latest is None or not _is_record(latest):
            yield self._definition({}, set())
            return
        node = parse(latest.text, dependencies, is_partial=True)
        own, former = self._shape.name, full_name(node)
        if is_unrelated(node, self._shape):
            advice = f"{self._name} has none of the fields of {former}, so check the topic's name"
            yield self._definition({}, set())._replace(advice=advice)
            return
        fit = Fit(self._shape, node)
        if fit.problems:
            raise IncompatibleSchemaError(". ".join(dict.fromkeys(fit.problems)))
        kept = {own: former} if node["name"] == own else {}
        yield self._definition(kept, fit.narrow_ints)
        if fit.names or not kept:
            yield self._definition({**fit.names, own: former}, fit.narrow_ints)

    def _definition(self, names: dict[str, str], narrow_ints: set[str]) -> Definition:
        text = json.dumps(schema_of(self._shape, names, narrow_ints), separators=(",", ":"))
        check = self._int_check(text) if narrow_ints else None
        return Definition(pb.SCHEMA_TYPE_AVRO, text, check=check)

    def _int_check(self, text: str) -> Callable[[bytes], None]:
        """An int and a long have the same bytes, so a payload only needs a check of its range."""
        node = parse(text, ())
        read_datum = datum_reader(node)

        def check(payload: bytes) -> None:
            try:
                if _LONG_NUMBER.search(payload):
                    check_ints(node, read_datum(payload))
            except Rejected as error:
                raise InvalidRequestError(f"{self._name}{error.path} {error}") from None

        return check

    def encode(self, value: Any) -> bytes:
        """Return a value's payload. Raises InvalidRequestError."""
        try:
            datum = self._convert(value)
            payload = self._write(datum)
            if self._read_datum is not None:
                _check_depth(self._read_datum, payload)
            if self._shape.has_hooks:
                self._check_survives(datum, payload)
        except Rejected as error:
            subject = f"{self._name}{error.path}" if error.path else "the value"
            raise InvalidRequestError(f"{subject} {error}") from error.__cause__
        except UnicodeEncodeError as error:
            raise InvalidRequestError(f"a str in {self._name} is invalid: {error.reason}") from None
        except RecursionError:
            raise InvalidRequestError(
                f"the {self._name} contains itself, or is nested too deeply"
            ) from None
        return payload

    def _check_survives(self, datum: dict[str, Any], payload: bytes) -> None:
        """Read a value as a consumer will, which runs its validators again."""
        try:
            again = self._convert(self._read_own(Framed(0, payload)))
        except Exception as error:
            raise InvalidRequestError(f"{self._failure(error)} {_HOOKS_RUN_AGAIN}") from error
        if again == datum:
            return
        for field in self._shape.fields:
            if repr(again[field.name]) != repr(datum[field.name]):  # NaN equals nothing.
                raise Rejected(f"would change {_HOOKS_RUN_AGAIN}", f".{field.attribute}")

    def _failure(self, error: Any) -> str:
        """Name the field and the constraint. An error's own text may have secret values."""
        text = f"would fail with {type(error).__name__}"
        if not type(error).__module__.startswith("pydantic_core") or not hasattr(error, "errors"):
            return f"the {self._name} {text}"
        first = error.errors()[0]
        records = [one for one in shapes_in(self._shape) if isinstance(one, RecordShape)]
        fields = {field.attribute for one in records for field in one.fields}
        path = [part for part in first["loc"][:1] if isinstance(part, str) and part in fields]
        context = first.get("ctx", {})
        limits = [f"{name}={context[name]}" for name in CONSTRAINTS if name in context]
        return f"{'.'.join([error.title, *path])} {text} ({', '.join(limits) or first['type']})"

    def reader(self, writer: pb.GetSchemaResponse) -> Reader:
        """Return the reader for a schema. Raises ValueError."""
        if writer.schema.type not in (pb.SCHEMA_TYPE_UNSPECIFIED, pb.SCHEMA_TYPE_AVRO):
            raise ValueError("its schema is not an Avro schema")
        texts = (dependency.schema.text for dependency in writer.dependencies)
        return self._reader_of(parse(writer.schema.text, texts))

    def _reader_of(self, node: Node) -> Reader:
        read_datum, convert = datum_reader(node), reader_of(node, self._shape)

        def read(framed: Framed) -> Any:
            try:
                return convert(read_datum(framed.rest))
            except Rejected as error:
                raise ValueError(f"{self._name}{error.path} {error}") from None

        return read

    def key_function(self, field: str) -> Callable[[Any], Any]:
        """Return a function that reads a field. Raises TypeError."""
        shapes = {one.attribute: one.shape for one in self._shape.fields}
        if field not in shapes:
            names = ", ".join(map(str, shapes))
            raise TypeError(f"key={field!r} is not a field of {self._name}, which has {names}")
        for shape in branches_of(shapes[field]):
            is_plain = isinstance(shape, Scalar) and shape.kind in _KEY_KINDS
            if not (is_plain or isinstance(shape, EnumShape)):
                raise TypeError(
                    f"{self._name}.{field} cannot be a key: it must be a {KEY_TYPES}, not "
                    f"{describe(shape)}. Pass a function that returns the key instead"
                )
        return attrgetter(field)


def _check_depth(read_datum: Callable[[bytes], Any], payload: bytes) -> None:
    """fastavro writes deeper values than it reads. Raises Rejected."""
    try:
        read_datum(payload)
    except ValueError:
        raise Rejected("is nested too deeply") from None


def _is_record(schema: pb.Schema) -> bool:
    """True if a schema defines an Avro record."""
    if schema.type not in (pb.SCHEMA_TYPE_UNSPECIFIED, pb.SCHEMA_TYPE_AVRO):
        return False
    root = json.loads(schema.text)
    return isinstance(root, dict) and root.get("type") == "record"
