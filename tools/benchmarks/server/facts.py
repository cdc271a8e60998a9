"""Counts the lines while they are written, to know the true answers to the searches."""

from collections import Counter

from msgspec import Struct, field

from tools.benchmarks.search.entries import NS_PER_MS, Entry
from tools.benchmarks.search.fleet.facts import SHORT_WORD
from tools.benchmarks.search.fleet.formats import RARE_PHRASE, Line
from tools.benchmarks.server.clock import DAY_MS, HOUR_MS

PAGE_LINES = 200
WEEK_MS = 7 * DAY_MS
#: Retention has certainly removed no line of this age.
MONTH_MS = 29 * DAY_MS


class StoredFacts(Struct):
    """Describes the hour, the week and the month before ``end_ms``."""

    end_ms: int
    #: These two are counted by service.
    hour_lines: dict[str, int] = field(default_factory=Counter)
    hour_errors: dict[str, int] = field(default_factory=Counter)
    week_lines: int = 0
    week_bytes: int = 0
    month_phrases: int = 0
    month_short_words: int = 0

    def counted(self, entry: Entry, line: Line) -> Entry:
        """Count a line, and return its entry."""
        age_ms = self.end_ms - entry.time_ns // NS_PER_MS
        if 0 < age_ms <= HOUR_MS:
            self.hour_lines[entry.pod.service] += 1
            self.hour_errors[entry.pod.service] += line.is_error
        if 0 < age_ms <= WEEK_MS:
            self.week_lines += 1
            self.week_bytes += len(entry.text.encode())
        if 0 < age_ms <= MONTH_MS:
            self.month_phrases += RARE_PHRASE in entry.text
            self.month_short_words += SHORT_WORD in entry.text.upper()
        return entry

    def totals(self, *, is_generated: bool) -> dict[str, int]:
        """Return the true answers. The levels, services and words in files are unknown."""
        of_any_lines = {
            "page_lines": PAGE_LINES,
            "hour_lines": sum(self.hour_lines.values()),
            "week_lines": self.week_lines,
            "week_bytes": self.week_bytes,
        }
        of_fleet = {
            "top_service_lines": max(self.hour_lines.values()),
            "top_service_errors": max(self.hour_errors.values()),
            "month_phrases": self.month_phrases,
            "month_short_words": self.month_short_words,
        }
        return of_any_lines | of_fleet if is_generated else of_any_lines
