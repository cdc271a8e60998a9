"""The text and the labels of a line, as the stages of a pipeline change them."""

from collections.abc import Callable
from typing import Any

from millstream_server.logs.fields.loki.streams import EXTRACTED, MILLSTREAM_LABELS, is_added_label
from millstream_server.logs.formats.headers import Headers
from millstream_server.search.logql.templates.functions.limits import Budget

ERROR = "__error__"
ERROR_DETAILS = "__error_details__"


class ProcessedLine:
    """A line's text and labels. No name occurs in more than one kind of label."""

    __slots__ = (
        "budget",
        "fields",
        "headers",
        "members",
        "metadata",
        "parsed",
        "resolved_text",
        "stream",
        "text",
        "time_ns",
    )

    def __init__(self, text: str, stream: dict[str, str], metadata: dict[str, str]) -> None:
        self.text = text
        #: The text for ``| json``, if the query has added fields from other versions of a schema.
        self.resolved_text = ""
        self.stream = stream
        self.metadata = metadata
        self.parsed: dict[str, str] = {}
        #: The labels from a user's parser. A label of any other kind hides them.
        self.fields: dict[str, str] = {}
        #: The members of the text, if it has already been parsed as a JSON object.
        self.members: dict[str, Any] | None = None
        #: The record's headers, which show whether its sender has set a label.
        self.headers: Headers = ()
        #: Valid only if a template reads ``__timestamp__``.
        self.time_ns = 0
        #: The first template creates it.
        self.budget: Budget | None = None

    def get(self, name: str) -> str:
        """Return the value of a label, which is empty if the label is missing."""
        value = self.stream.get(name) or self.metadata.get(name) or self.parsed.get(name)
        return value or self.fields.get(name, "")

    def unhidden_fields(self) -> dict[str, str]:
        """Return the ``fields`` that no other label hides."""
        hidden = self.labels() if self.fields else {}
        return {name: value for name, value in self.fields.items() if name not in hidden}

    def labels(self) -> dict[str, str]:
        """Return the labels that have a value, except ``fields``."""
        parsed = {name: value for name, value in self.parsed.items() if value}
        return self.stream | self.metadata | parsed

    def extract(self, name: str, value: str) -> None:
        """Add a label that a parser found. Of several values, the first one stays."""
        while name in self.stream or name in self.metadata:
            name += EXTRACTED
        if name and not self.parsed.get(name):
            self.parsed[name] = value

    def capture(self, name: str, value: str) -> None:
        """Like ``extract``, but replace a label that only Millstream adds. ``json`` and ``logfmt``
        cannot do so, because queries use such a label after them."""
        if name in MILLSTREAM_LABELS and is_added_label(name, self.headers):
            self.stream.pop(name, None)
        self.extract(name, value)

    def assign(self, name: str, value: str) -> None:
        """Replace a label of any kind. An empty value removes it."""
        self.remove(name)
        if value:
            self.parsed[name] = value

    def replace_text(self, text: str) -> None:
        """Change the text that later stages see, and that a log query returns."""
        self.text = text
        self.resolved_text = ""
        self.members = None

    def remove(self, name: str) -> None:
        """Remove a label, if the line has it."""
        for labels in (self.stream, self.metadata, self.parsed, self.fields):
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
