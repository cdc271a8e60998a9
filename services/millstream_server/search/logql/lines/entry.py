"""A line in the result of a log query."""

from msgspec import Struct


class Entry(Struct, frozen=True, array_like=True):
    """A line after its pipeline. No name occurs in more than one kind of label."""

    time_ns: int
    line: str
    #: The stream's labels, including ``detected_level``.
    stream: dict[str, str]
    metadata: dict[str, str]
    parsed: dict[str, str]
