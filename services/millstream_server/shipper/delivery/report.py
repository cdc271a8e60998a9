"""Reports the problems of files and the journal as they occur, and the totals at the end."""

from collections.abc import Sequence
from operator import attrgetter

from millstream.shared.units.formats import format_timestamp
from millstream.shared.wording import counted
from millstream_server.cli.invocation.output import Output
from millstream_server.logs.entries.reader import TextEntry
from millstream_server.runtime.text.control_characters import visible_lines

_REMEMBERED_MAX = 100_000


class ShipReport:
    """Prints each distinct message once, and counts what was sent."""

    def __init__(self, output: Output) -> None:
        #: True if some lines could not be sent.
        self.has_failed = False
        self.records = 0
        self.files = 0
        #: True if entries of the journal were sent.
        self.has_journal = False
        #: True if an earlier run sent a part or all of an input.
        self.has_resumed = False
        self._output = output
        self._printed: set[str] = set()
        # The latest lines on stderr, oldest first.
        self._lines: dict[str, None] = {}
        # Empty, or the earliest and the latest timestamp.
        self._span_ms: tuple[int, ...] = ()

    def note(self, text: str) -> None:
        """Explain something that needs no action."""
        if not self._output.quiet:
            self.warn(text)

    def warn(self, text: str) -> None:
        """Report a problem, even with -q."""
        if text not in self._printed:
            if len(self._printed) >= _REMEMBERED_MAX:
                self._printed.clear()
            self._printed.add(text)
            self.warn_again(text)

    def forget(self, text: str) -> None:
        """Let ``warn`` print a text once more, because its problem has returned."""
        self._printed.discard(text)

    def warn_again(self, text: str) -> None:
        """Report a problem, even if the same happened before."""
        text = f"millstream: {text}"
        for line in visible_lines(text).split("\n"):
            self._lines.pop(line.strip(), None)
            self._lines[line.strip()] = None
        while len(self._lines) > _REMEMBERED_MAX:
            del self._lines[next(iter(self._lines))]
        self._output.warn(text)

    def has_printed(self, line: str) -> bool:
        """Return True for a line of a problem that was reported, with any line ending."""
        line = line.strip()
        return bool(line) and line in self._lines

    def fail(self, text: str) -> None:
        """Report that lines are not sent."""
        self.has_failed = True
        self.warn(text)

    def reject(self, text: str) -> None:
        """Report a record that was counted as sent, but that the topic has rejected."""
        self.records -= 1
        self.fail(text)

    def gap(self, text: str, *, is_certain: bool) -> None:
        """Report lost lines, even if the same happened before."""
        self.has_failed |= is_certain
        self.warn_again(f"{'gap' if is_certain else 'possible gap'}: {text}")

    def add_times(self, entries: Sequence[TextEntry]) -> None:
        """Widen the time range of the summary."""
        times = [*self._span_ms, *map(attrgetter("timestamp_ms"), entries)]
        self._span_ms = min(times), max(times)

    def summarize(self, topic: str, *, dry_run: bool) -> None:
        """Print the totals, and a command that finds the records."""
        output = self._output
        if not output.prints_tables:
            output.show({"topic": topic, "records": self.records, "files": self.files})
        inputs = [counted(self.files, "file")] if self.files else []
        inputs += ["the journal"] if self.has_journal else []
        origin = f" from {' and '.join(inputs)}" if inputs else ""
        verb = "would send" if dry_run else "sent"
        output.note(f"{verb} {counted(self.records, 'record')}{origin} to {topic}")
        if self.has_resumed:
            output.note("skipped the lines that were already sent; --again sends them again")
        if self.records and not dry_run:
            since = _iso(min(self._span_ms))
            until = _iso(max(self._span_ms) + 1000)
            output.note(f"to see them: millstream search {topic} --since {since} --until {until}")


def _iso(time_ms: int) -> str:
    return format_timestamp(time_ms - time_ms % 1000).replace(".000Z", "Z")
