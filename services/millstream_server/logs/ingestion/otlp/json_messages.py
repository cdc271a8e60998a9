"""Converts the text of a record, a resource or a scope from OTLP/JSON to Protobuf. Does no I/O."""

import json
from typing import Any

from msgspec import Struct

from millstream_server.logs.ingestion.json_cursor import PARSED_BYTES_MAX, JsonCursor
from millstream_server.logs.ingestion.otlp.json_to_wire import UnknownField, message_bytes

# Python cannot convert messages of any depth. This is deeper than the 100 levels that Protobuf's
# parser allows, so the broker replaces every value that was pruned here, and warns of it.
_DEPTH_MAX = 104
# Shippers may pass on control characters without escaping them.
_parse = json.JSONDecoder(strict=False).decode


class JsonMessages(Struct):
    """Converts the messages of one export."""

    #: Names the first unknown field. OTLP requires that such fields are ignored, but a misspelled
    #: name loses data.
    warning: str = ""

    def encode(self, descriptor: Any, text: bytes | memoryview) -> bytes:
        """Return a message as Protobuf. Raises ValueError, with a reason for the sender."""
        try:
            if len(text) > PARSED_BYTES_MAX:
                raise ValueError(f"it has {len(text)} bytes, and the limit is {PARSED_BYTES_MAX}")
            try:
                return self._encode(descriptor, text)
            except RecursionError:
                return self._encode(descriptor, JsonCursor(bytes(text)).pruned(_DEPTH_MAX))
        except (ValueError, RecursionError) as error:
            why = "it is nested too deeply" if isinstance(error, RecursionError) else error
            raise ValueError(f"invalid {descriptor.name} in JSON: {why}") from None

    def _encode(self, descriptor: Any, text: bytes | memoryview) -> bytes:
        document = _parse(str(text, "utf-8", "surrogateescape"))
        try:
            return message_bytes(descriptor, document, strict=not self.warning)
        except UnknownField as unknown:
            self.warning = str(unknown)
            return message_bytes(descriptor, document, strict=False)
