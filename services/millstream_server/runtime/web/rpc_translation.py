"""Translates a call of gRPC-Web or Connect to and from gRPC's messages."""

from functools import partial

from google.protobuf.descriptor import MethodDescriptor

from millstream_server.runtime.web.converter import Converter
from millstream_server.runtime.web.json_messages import request_from_json, response_to_json
from millstream_server.runtime.web.protocols import WebProtocol
from millstream_server.runtime.web.response import Response
from millstream_server.runtime.web.statuses import Status


class RpcTranslation:
    """Implements ``Translation``."""

    def __init__(
        self,
        method: MethodDescriptor,
        protocol: WebProtocol,
        response: Response,
        converter: Converter,
    ) -> None:
        self._method = method
        self._protocol = protocol
        self._response = response
        self._converter = converter
        self._warnings: list[str] = []

    def timeout_s(self) -> float | None:
        """See ``Translation``."""
        return self._protocol.timeout_s()

    async def request(self, body: bytes) -> bytes:
        """See ``Translation``."""
        data = await self._converter.request(self._protocol.request, body)
        if self._protocol.is_json:
            convert = partial(request_from_json, self._method)
            data, self._warnings = await self._converter.request(convert, data)
        return data

    def begin(self) -> None:
        """See ``Translation``."""
        self._response.begin()

    async def send(self, message: bytes) -> None:
        """See ``Translation``."""
        if self._protocol.is_json:
            convert = partial(response_to_json, self._method, self._warnings)
            message = await self._converter.run(convert, message)
        await self._response.send(message)

    def end(self, status: Status) -> None:
        """See ``Translation``."""
        self._response.end(status)
