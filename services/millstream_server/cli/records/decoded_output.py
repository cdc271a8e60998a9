"""The forms in which commands print a key or value that names a schema."""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from millstream.shared.wording import shortened
from millstream_server.cli.records.record_columns import RecordColumns

if TYPE_CHECKING:
    from millstream import DecodedData, SearchHit

#: One entry for each record of a batch, or None if no record has one.
DecodedColumn = Sequence["DecodedData | None"] | None
#: Returns the keys and the values of a batch.
DecodeBatch = Callable[[RecordColumns], tuple[DecodedColumn, DecodedColumn]]

#: The members that ``decoded_members`` can return.
DECODED_MEMBERS = frozenset(
    name
    for part in ("key", "value")
    for name in (f"decoded{part.title()}", f"{part}SchemaId", f"{part}Problem")
)
_CELL_CHARACTERS_MAX = 60


def readable(data: bytes | None, decoded: "DecodedData | None") -> bytes | None:
    """Return the decoded text, or else the bytes in hexadecimal after the reason. Data without a
    schema stays as it is."""
    if decoded is None:
        return data
    if decoded.text is not None:
        return decoded.text.encode()
    return f"{problem_label(decoded)} {(data or b'').hex()}".encode()


def table_cell(data: bytes | None, decoded: "DecodedData | None") -> str | None:
    """Return the beginning of a readable key or value, or None for null."""
    shown = readable(data, decoded)
    if shown is None:
        return None
    return shortened(shown.decode(errors="backslashreplace"), _CELL_CHARACTERS_MAX)


def identifying_key(hit: "SearchHit") -> bytes | None:
    """Return the readable key of an event, a tombstone or any record with a schema. Returns None
    for a log line, whose key only chooses a partition."""
    if hit.is_event or hit.value is None or hit.decoded_value or hit.decoded_key:
        return readable(hit.key, hit.decoded_key)
    return None


def problem_label(decoded: "DecodedData") -> str:
    """Return the words that precede the bytes of an unreadable key or value."""
    return f"(unreadable: {decoded.problem})"


def decoded_members(key: "DecodedData | None", value: "DecodedData | None") -> dict[str, object]:
    """Return the members that a record's JSON object has in addition to its bytes."""
    import msgspec

    members: dict[str, object] = {}
    for part, decoded in (("key", key), ("value", value)):
        if decoded is None:
            continue
        if decoded.schema_id:
            members[f"{part}SchemaId"] = decoded.schema_id
        if decoded.text is None:
            members[f"{part}Problem"] = decoded.problem
            continue
        content: object = decoded.text
        # A key that is a single string has no quotes.
        if part == "value" or decoded.text.startswith("{"):
            try:
                content = msgspec.Raw(msgspec.json.format(decoded.text, indent=-1))
            except msgspec.DecodeError, RecursionError:
                pass
        members[f"decoded{part.title()}"] = content
    return members
