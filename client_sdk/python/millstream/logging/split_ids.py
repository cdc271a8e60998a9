"""The id that the pieces of a long line share. No I/O."""

from collections.abc import Iterable
from secrets import token_hex

from millstream.record.reserved_headers import SPLIT_HEADER, SPLIT_ID

_ID_DIGITS = 16
#: The size of the header's name and value.
SPLIT_HEADER_BYTES = len(SPLIT_HEADER) + _ID_DIGITS
#: Begins the id of a line that the policies have kept as a whole, before a broker has split it.
#: Only a leader of 0.7.0 reads it, and would otherwise ignore the conditions of its masks.
KEPT_ID_PREFIX = "0000"


def new_split_id() -> str:
    """Return a random id. An erasure removes all records with an id, so lines must not share it."""
    return token_hex(_ID_DIGITS // 2)


def kept_split_id(split_id: str) -> str:
    """Return the id for the pieces of a line that the policies have kept as a whole."""
    return KEPT_ID_PREFIX + split_id[len(KEPT_ID_PREFIX) :]


def unchecked_split_id(split_id: str) -> str:
    """Return an id that does not begin with ``KEPT_ID_PREFIX`` by chance."""
    return "1" + split_id[1:] if split_id.startswith(KEPT_ID_PREFIX) else split_id


def split_ids_in(headers: Iterable[tuple[str, bytes | None]]) -> list[str]:
    """Return the ids of the lines that a record is a piece of."""
    return [
        value.decode()
        for name, value in headers
        if name == SPLIT_HEADER and value and SPLIT_ID.fullmatch(value)
    ]
