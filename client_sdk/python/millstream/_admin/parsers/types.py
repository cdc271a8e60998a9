"""The arguments and results of the operations on parsers."""

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field

#: The attributes of ``Parser`` that can hold its format.
SYNTAXES = ("pattern", "regex", "nginx", "python", "logback")


@dataclass(frozen=True, slots=True)
class Parser:
    """Describes log lines with exactly one of ``pattern``, ``regex``, ``nginx``, ``python`` and
    ``logback``::

        Parser("billing", where="service=billing", pattern="<time>|<level>|<order>|<message>")
    """

    name: str
    _: KW_ONLY
    topics: Sequence[str] = ("@logs",)
    # Selects lines by the fields that they have without any parser.
    where: str = ""
    pattern: str = ""
    # An RE2 expression with named groups.
    regex: str = ""
    # A `log_format` of nginx.
    nginx: str = ""
    # A format of Python's `logging`.
    python: str = ""
    # A pattern of Logback or Log4j.
    logback: str = ""
    # The layout of the field `time`, with the codes of `strftime`.
    time_layout: str = ""
    # The zone of times that state none, such as "Europe/Paris".
    time_zone: str = ""
    # The standard level for each of the program's own names, such as {"E": "error"}.
    levels: Mapping[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        topics = (self.topics,) if isinstance(self.topics, str) else tuple(self.topics)
        object.__setattr__(self, "topics", topics)

    @property
    def formats(self) -> dict[str, str]:
        """The formats that are set, by syntax. A valid parser has one."""
        return {syntax: text for syntax in SYNTAXES if (text := getattr(self, syntax))}


@dataclass(frozen=True, slots=True)
class ParserInfo:
    """A stored parser. Its definition omits the topics that you may not describe."""

    name: str
    parser: Parser
    # The names of the fields that it gives a line.
    fields: tuple[str, ...]
    updated_by: str
    updated_ms: int
    # True if you may change and delete it.
    editable: bool
    # The compiled definition, with which brokers and `millstream ship` read lines. Its format is
    # internal, and may change in any release.
    rule: str = field(repr=False)
    # Pass it to `apply_parsers` or `delete_parser` to detect a concurrent change.
    revision: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class ParserSample:
    """A line that a parser was tried on. ``text`` is the line without its wrappers."""

    text: str
    matched: bool
    fields: Mapping[str, str]
    level: str | None
    time_ms: int | None


@dataclass(frozen=True, slots=True)
class ParserTrial:
    """The result of ``test_parser``."""

    tested_lines: int
    matched_lines: int
    # A few lines that match, followed by a few that do not.
    samples: tuple[ParserSample, ...]
    # These include the partitions that could not be read.
    warnings: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class PolicyEffect:
    """The effect of a change of parsers on a policy, from ``preview_parsers``.

    Lines that the policy has already dropped cannot be tried. A drop or a sample that reads a
    field of a replaced or deleted parser is therefore reported even if both counts are 0.
    """

    policy: str
    # The number of recent lines that were tried. It is 0 if there are none that you may read.
    tested_lines: int
    # The lines that the policy masks or removes only with the change, and only without it.
    added_lines: int
    removed_lines: int
