"""The interface between a topic's class and the schema language that stores it."""

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Protocol

from millstream.record.schema_ids import Framed
from millstream.shared.schema_definitions import Definition
from millstream.v1 import schema_service_pb2 as pb

#: Converts a value that one schema has written to an instance of the class.
Reader = Callable[[Framed], Any]


class Codec(Protocol):
    """Encodes and decodes the instances of one class. It does no I/O, and is thread-safe."""

    #: The path to a Protobuf message in its file, or None for other languages.
    message_indexes: tuple[int, ...] | None

    def definitions(
        self, latest: pb.Schema | None, dependencies: Iterable[str] = ()
    ) -> Iterator[Definition]:
        """Yield the class's schema, and then other forms to try if it is incompatible.

        ``latest`` is the newest version of the topic's subject, and ``dependencies`` are the texts
        of the schemas that it refers to. Raises IncompatibleSchemaError if the class must choose
        between keeping and widening a type.
        """

    def encode(self, value: Any) -> bytes:
        """Return a value's payload. Raises InvalidRequestError."""

    def reader(self, writer: pb.GetSchemaResponse) -> Reader:
        """Return the reader for a schema. This and the reader may raise any exception."""

    def key_function(self, field: str) -> Callable[[Any], Any]:
        """Return a function that reads a value's key. Raises TypeError for an unsuitable field."""
