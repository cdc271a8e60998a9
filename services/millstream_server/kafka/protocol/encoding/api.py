"""One Kafka API: its versions, and how to decode its requests and encode its responses."""

import struct
from collections.abc import Callable, Mapping

from msgspec import Struct

from millstream_server.kafka.protocol.encoding.wire import (
    ELEMENTS_MAX,
    Budget,
    MalformedRequestError,
    Pieces,
    size_error,
    skip_tagged_fields,
)

# The start of every request: API key, version, correlation id and length of the client id.
REQUEST_HEAD = struct.Struct(">hhih")
_CLIENT_ID_AT = REQUEST_HEAD.size
_RESPONSE_HEAD = struct.Struct(">ii")
# ApiVersions responses always have the old header, because the client does not know the supported
# versions yet.
_API_VERSIONS_KEY = 18


class Structure(Struct, gc=False):
    """The base class of the generated requests and responses, and of their parts. They form trees,
    so the garbage collector need not track them."""


class Api[Request, Response](Struct, frozen=True):
    """The request readers and response writers of one API, by version."""

    key: int
    name: str
    first_flexible_version: int
    readers: Mapping[int, Callable[[memoryview, int, Budget], tuple[Request, int]]]
    writers: Mapping[int, Callable[[Pieces, Response], None]]
    # The most elements that all arrays of a request may have together.
    elements_max: int = ELEMENTS_MAX

    def read_request(self, data: memoryview) -> tuple[str, Request]:
        """Decode the bytes after a request's size field, and return the client id and the request.
        The version must be in ``readers``. Raises MalformedRequestError."""
        budget = [self.elements_max, self.elements_max]
        version = None
        try:
            _, version, _, size = REQUEST_HEAD.unpack_from(data)
            at = _CLIENT_ID_AT
            client_id = ""
            if size > 0:
                client_id = str(data[at : (at := at + size)], "utf-8", "replace")
            elif size < -1:
                raise size_error(size)
            if version >= self.first_flexible_version:
                at = skip_tagged_fields(data, at, budget) if data[at] else at + 1
            request, at = self.readers[version](data, at, budget)
            if at <= len(data):  # Ignore trailing bytes, as Kafka does. librdkafka sends some.
                return client_id, request
            reason = "it is truncated"
        except MalformedRequestError as error:
            reason = str(error)
        except struct.error, IndexError:
            reason = "it is truncated"
        except UnicodeDecodeError:
            reason = "a string is not UTF-8"
        raise MalformedRequestError(
            f"the {self.name} request of version {version} is malformed: {reason}"
        )

    def write_response(self, version: int, correlation_id: int, response: Response) -> Pieces:
        """Encode a response, including its size field and header."""
        flexible = version >= self.first_flexible_version and self.key != _API_VERSIONS_KEY
        out: Pieces = [b"", b"\0"] if flexible else [b""]
        self.writers[version](out, response)
        out[0] = _RESPONSE_HEAD.pack(4 + sum(map(len, out)), correlation_id)
        return out
