"""The text and the labels of a line, as the stages of a pipeline change them."""

from collections.abc import Callable
from typing import Any

from millstream_server.logs.line.streams import EXTRACTED

ERROR = "__error__"
ERROR_DETAILS = "__error_details__"


class ProcessedLine:
    """A line's text and labels. No name occurs in more than one kind of label."""

    __slots__ = ("members", "metadata", "parsed", "stream", "text")

    def __init__(self, text: str, stream: dict[str, str], metadata: dict[str, str]) -> None:
        self.text = text
        self.stream = stream
        self.metadata = metadata
        self.parsed: dict[str, str] = {}
        #: The members of the text, if it has already been parsed as a JSON object.
        self.members: dict[str, Any] | None = None

    def get(self, name: str) -> str:
        """Return the value of a label, which is empty if the label is missing."""
        return self.stream.get(name) or self.metadata.get(name) or self.parsed.get(name, "")

    def labels(self) -> dict[str, str]:
        """Return the labels of all kinds that have a value."""
        parsed = {name: value for name, value in self.parsed.items() if value}
        return self.stream | self.metadata | parsed

    def extract(self, name: str, value: str) -> None:
        """Add a label that a parser found. Of several values, the first one stays."""
        while name in self.stream or name in self.metadata:
            name += EXTRACTED
        if name and not self.parsed.get(name):
            self.parsed[name] = value

    def remove(self, name: str) -> None:
        """Remove a label, if the line has it."""
        for labels in (self.stream, self.metadata, self.parsed):
            labels.pop(name, None)

    def fail(self, kind: str, details: str) -> None:
        """Record the error of a stage, unless an earlier stage has failed."""
        if not self.get(ERROR):
            self.remove(ERROR_DETAILS)
            self.parsed[ERROR] = kind
            self.parsed[ERROR_DETAILS] = details


#: The only labels that must be correct, or None for all labels.
Needed = frozenset[str] | None
#: Returns False if the line is filtered out.
Filter = Callable[[ProcessedLine], bool]
#: Changes the labels or the text of a line.
Change = Callable[[ProcessedLine], None]
