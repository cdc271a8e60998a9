"""The message from a broker to the worker that tries a parser."""

from msgspec import Struct

from millstream_server.logs.parsers.definitions.rule import ParserRule

#: The number of lines that one trial tests.
LINES_MAX = 1000
#: Starts the warning by which the command line recognizes a timeout.
SEARCH_STOPPED = "The search for lines stopped"
#: Starts the warning about lines that would match without their replacements.
BROKEN_BY_MASK = "A mask keeps the parser from matching"


class TrialLine(Struct, frozen=True):
    """A record."""

    topic: str
    value: bytes
    timestamp_ms: int
    key: bytes | None = None
    headers: tuple[tuple[str, bytes | None], ...] = ()


class TrialTask(Struct, frozen=True):
    """A rule, which is tried on the first ``LINES_MAX`` lines that meet its condition."""

    rule: ParserRule
    lines: list[TrialLine]
    #: The stored parsers that apply to each topic of the lines.
    stored_rules: dict[str, tuple[ParserRule, ...]]
