"""One Kafka API: its versions, and how to decode its requests and encode its responses."""

import struct
from collections.abc import Callable, Mapping
from typing import Generic, TypeVar

from msgspec import Struct

from millstream_server.kafka.protocol.encoding.wire import (
    ELEMENTS_MAX,
    MalformedRequestError,
    Pieces,
    Room,
    read_bytes,
    skip_tagged_fields,
)

Request = TypeVar("Request")
Response = TypeVar("Response")

# The start of every request: API key, version, correlation id and length of the client id.
REQUEST_HEAD = struct.Struct(">hhih")
_RESPONSE_HEAD = struct.Struct(">ii")
# ApiVersions responses always have the old header, because the client does not know the supported
# versions yet.
_API_VERSIONS_KEY = 18
# These requests may have more elements: MirrorMaker names some 30 settings for each of its topics.
_WITH_SETTINGS = frozenset(
    {"AlterConfigs", "CreateTopics", "DescribeConfigs", "IncrementalAlterConfigs"}
)
_SETTINGS_MAX = 500_000


class Structure:
    """The base class of the generated requests and responses, and of their parts."""

    __slots__: tuple[str, ...] = ()

    def __eq__(self, other: object) -> bool:
        return type(other) is type(self) and all(
            getattr(self, name) == getattr(other, name) for name in self.__slots__
        )

    def __repr__(self) -> str:
        fields = ", ".join(f"{name}={getattr(self, name)!r}" for name in self.__slots__)
        return f"{type(self).__name__}({fields})"


class Api(Struct, Generic[Request, Response], frozen=True):
    """The request readers and response writers of one API, by version."""

    key: int
    name: str
    first_flexible_version: int
    readers: Mapping[int, Callable[[memoryview, int, Room], tuple[Request, int]]]
    writers: Mapping[int, Callable[[Pieces, Response], None]]

    @property
    def elements_max(self) -> int:
        """The most elements that all arrays of a request may have together."""
        return _SETTINGS_MAX if self.name in _WITH_SETTINGS else ELEMENTS_MAX

    def read_request(self, data: memoryview) -> tuple[str, Request]:
        """Decode the bytes after a request's size field, and return the client id and the request.
        The version must be in ``readers``. Raises MalformedRequestError."""
        room = [self.elements_max] * 2
        try:
            _, version, _, size = REQUEST_HEAD.unpack_from(data)
            at, client_id = REQUEST_HEAD.size, ""
            if size != -1:
                client_id = str(read_bytes(data, at, size), "utf-8", "replace")
                at += size
            if version >= self.first_flexible_version:
                at = skip_tagged_fields(data, at, room) if data[at] else at + 1
            # Ignore trailing bytes, as Kafka does. librdkafka sends some.
            return client_id, self.readers[version](data, at, room)[0]
        except (struct.error, IndexError):
            raise MalformedRequestError("it is truncated") from None
        except UnicodeDecodeError:
            raise MalformedRequestError("a string is not UTF-8") from None

    def write_response(self, version: int, correlation_id: int, response: Response) -> Pieces:
        """Encode a response, including its size field and header."""
        flexible = version >= self.first_flexible_version and self.key != _API_VERSIONS_KEY
        out: Pieces = [b"", b"\0"] if flexible else [b""]
        self.writers[version](out, response)
        out[0] = _RESPONSE_HEAD.pack(4 + sum(map(len, out)), correlation_id)
        return out
