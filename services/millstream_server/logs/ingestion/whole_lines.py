"""The interface through which a topic's policies see a long line before it is split or shortened.

The leader sees only the pieces. It could neither parse them for a condition or a field's name, nor
drop them together.
"""

from collections.abc import Container
from typing import NamedTuple, Protocol

from millstream.record.columns import RecordHeaders

#: A leader passes a larger batch to the policies' worker, because screening it would occupy the
#: event loop for too long.
SCREENED_BYTES_MAX = 8 * 1024


class WholeLine(NamedTuple):
    """A record that exceeds its topic's ``max.message.bytes``."""

    key: bytes | None
    value: bytes
    headers: RecordHeaders


class LinePolicies(Protocol):
    """The broker implements it."""

    #: The topics that have policies. This is an attribute, so that other topics pay for no call.
    topic_ids: Container[bytes]

    async def apply_to_line(self, topic_id: bytes, line: WholeLine) -> WholeLine | None:
        """Return the masked line, or None if a policy removes it. Raises ServiceError."""
