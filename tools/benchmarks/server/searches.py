"""The searches behind the console's pages, and their equivalents in LogsQL.

Each returns some totals of its result, under the names of ``StoredFacts.totals``.
"""

from collections import Counter
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Any

from millstream import SearchCount, search, search_counts, search_fields, search_patterns
from tools.benchmarks.search.fleet.facts import SHORT_WORD
from tools.benchmarks.search.fleet.formats import RARE_PHRASE
from tools.benchmarks.search.stores import MILLSTREAM, VICTORIA_LOGS
from tools.benchmarks.search.victoria_logs import VictoriaLogs
from tools.benchmarks.server.clock import DAY_MS, HOUR_MS, MINUTE_MS
from tools.benchmarks.server.facts import MONTH_MS, PAGE_LINES, WEEK_MS
from tools.benchmarks.server.servers import Servers

Totals = dict[str, float]

_ERRORS = "level>=error"
_ABSENT_ID = "4bf92f3577b34da6a3ce929d0e0e4736"
_SLOWNESS = "p95(@duration_ms)"
_SIZE = "sum(@bytes)"
# In LogsQL, the user names the format of each service that logs requests.
_PEER_PANELS = (
    "(i(error) OR level:=error) | by (_time:1m, app) count()",
    "(i(error) OR level:=error) | collapse_nums prettify | top 50 by (_msg)",
    "route | unpack_logfmt fields (route, duration_ms) | by (route) quantile(0.95, duration_ms)",
    "responseTime:* | by (req.url) quantile(0.95, responseTime)",
    """HTTP | extract '] "<_> <url> <_>" <_> "<_>" "<_>" <_> <took> ' | collapse_nums at url"""
    " | by (url) quantile(0.95, took) p | first 5 by (p desc)",
)


class NodeSearches:
    """Searches the time before ``end_ms`` in Millstream."""

    def __init__(self, address: str, end_ms: int) -> None:
        self._address = address
        self._end_ms = end_ms

    def first_screen(self) -> Totals:
        """Load the newest lines and the histogram."""
        hour = self._last(HOUR_MS)
        hits = list(search("@logs", newest_first=True, highlight=True, limit=PAGE_LINES, **hour))
        bars = search_counts("@logs", by="level", every=30_000, **hour)
        return {"page_lines": len(hits), "hour_lines": _lines_in(bars)}

    def fields(self) -> Totals:
        """List the fields, with their most frequent values."""
        return {"hour_lines": search_fields("@logs", **self._last(HOUR_MS)).total_lines}

    def overview(self) -> Totals:
        """Load the panels of the built-in dashboard."""
        hour = self._last(HOUR_MS)
        lines = search_counts("@logs", by="service", top=10, every=MINUTE_MS, **hour)
        errors = search_counts("@logs", _ERRORS, by="service", top=10, every=MINUTE_MS, **hour)
        search_patterns("@logs", _ERRORS, new_since=self._end_ms - HOUR_MS // 2, limit=50, **hour)
        requests = "@route=* @duration_ms=*"
        search_counts(
            "@logs", requests, by="@route", stats=_SLOWNESS, top=5, top_by=_SLOWNESS, **hour
        )
        return {
            "top_service_lines": _largest_series(lines),
            "top_service_errors": _largest_series(errors),
        }

    def usage(self) -> Totals:
        """Count the lines and bytes of each service and day."""
        week = self._last(WEEK_MS)
        days = search_counts(
            "@logs", by="service", stats=_SIZE, every=DAY_MS, origin=self._end_ms, **week
        )
        size_bytes = sum(group.stats[_SIZE] or 0 for group in days)
        return {"week_lines": _lines_in(days), "week_bytes": size_bytes}

    def phrase(self) -> Totals:
        """Count a rare phrase."""
        counts = search_counts("@logs", f'"{RARE_PHRASE}"', **self._last(MONTH_MS))
        return {"month_phrases": _lines_in(counts)}

    def short_word(self) -> Totals:
        """Count a rare word of three letters."""
        counts = search_counts("@logs", SHORT_WORD, **self._last(MONTH_MS))
        return {"month_short_words": _lines_in(counts)}

    def warm_up(self) -> None:
        """Start a worker, and open the files, with a search that finds nothing."""
        search_counts("@logs", _ABSENT_ID, **self._last(MONTH_MS))

    def _last(self, length_ms: int) -> dict[str, Any]:
        since_ms = self._end_ms - length_ms
        return {"since": since_ms, "until": self._end_ms, "bootstrap_servers": self._address}


class PeerSearches:
    """Like ``NodeSearches``, in VictoriaLogs."""

    def __init__(self, server: VictoriaLogs, end_ms: int) -> None:
        self._server = server
        self._end_ms = end_ms

    def first_screen(self) -> Totals:
        hits = self.rows(HOUR_MS, f"| sort by (_time desc) limit {PAGE_LINES}")
        lines = self._lines(HOUR_MS, "| by (_time:30s, level) count() n")
        return {"page_lines": len(hits), "hour_lines": lines}

    def fields(self) -> Totals:
        self.rows(HOUR_MS, "| facets 5")
        return {}

    def overview(self) -> Totals:
        for query in _PEER_PANELS:
            self.rows(HOUR_MS, query)
        return {"hour_lines": self._lines(HOUR_MS, "| by (_time:1m, app) count() n")}

    def usage(self) -> Totals:
        return {"week_lines": self._lines(WEEK_MS, "| by (_time:1d, app) count() n, sum_len(_msg)")}

    def phrase(self) -> Totals:
        return {"month_phrases": self._lines(MONTH_MS, f'"{RARE_PHRASE}" | count() n')}

    def short_word(self) -> Totals:
        return {"month_short_words": self._lines(MONTH_MS, f"{SHORT_WORD} | count() n")}

    def warm_up(self) -> None:
        self.rows(MONTH_MS, _ABSENT_ID)

    def rows(self, length_ms: int, query: str) -> list[dict[str, str]]:
        """Run a query over the last ``length_ms``."""
        period = f"[{_iso(self._end_ms - length_ms)}, {_iso(self._end_ms)})"
        return self._server.rows(f"_time:{period} {query}")

    def _lines(self, length_ms: int, query: str) -> int:
        return sum(int(row["n"]) for row in self.rows(length_ms, query))


def searches_of(servers: Servers, end_ms: int) -> dict[str, NodeSearches | PeerSearches]:
    """Return the searches of each server, by its column in the report."""
    peer = {VICTORIA_LOGS: PeerSearches(servers.peer, end_ms)} if servers.peer else {}
    return {MILLSTREAM: NodeSearches(servers.node.address, end_ms), **peer}


def _lines_in(counts: Iterable[SearchCount]) -> int:
    return sum({group.bucket_start_ms: group.bucket_total or 0 for group in counts}.values())


def _largest_series(counts: Iterable[SearchCount]) -> int:
    lines: Counter[str] = Counter()
    for group in counts:
        lines[group.values[0]] += group.count
    return max(lines.values(), default=0)


def _iso(time_ms: int) -> str:
    return f"{datetime.fromtimestamp(time_ms // 1000, UTC):%Y-%m-%dT%H:%M:%SZ}"
