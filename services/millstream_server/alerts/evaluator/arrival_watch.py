"""Gives each rule the warnings about the wrong clocks whose lines it matches.

A survey knows only the times of lines, so each of its reports is followed by a scan with the rules'
queries. Neither a live window nor a backlog waits for that scan.
"""

import asyncio
from collections import defaultdict
from collections.abc import Mapping, Sequence

import structlog
from msgspec.structs import replace

from millstream_server.alerts.decisions.arrival_warnings import ArrivalWarning
from millstream_server.alerts.evaluator.matching_lines import LineSearch, matching_lines
from millstream_server.alerts.evaluator.rule_runner import RuleRunner
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.runtime.text.code_spans import as_code
from millstream_server.runtime.text.control_characters import visible
from millstream_server.search.standing.arrivals.ranges import LineSelection
from millstream_server.search.standing.arrivals.topic import ClockReport
from millstream_server.search.standing.service import StandingQueries
from millstream_server.search.standing.windows.model import LineRef

_log = structlog.get_logger()
_SAMPLE_S = 1.0
_NAME_LENGTH_MAX = 100


class ArrivalWatch:
    """Follows up one report at a time."""

    def __init__(self, queries: StandingQueries, runners: Mapping[str, RuleRunner]) -> None:
        self._queries = queries
        self._runners = runners

    async def run(self, clock: Clock, interval_ms: int) -> None:
        """Follow up the reports that become due, until the task is cancelled."""
        while True:
            await asyncio.sleep(interval_ms / 2000)
            for topic_id, topic in self._queries.all_arrivals().items():
                for report in topic.take_reports(clock.wall_ms()):
                    try:
                        for part, runners in self._audiences(topic.name, report).items():
                            await self._warn(topic_id, topic.name, part, runners)
                    except Exception:  # noqa: BLE001 - a warning must not stop the live windows
                        _log.exception("cannot examine late lines", topic=topic.name)

    def _audiences(
        self, topic_name: str, report: ClockReport
    ) -> dict[ClockReport, list[RuleRunner]]:
        """Group the topic's rules by the part of a report that arrived after they began."""
        audiences = defaultdict(list)
        for runner in self._runners.values():
            first_ms = max(report.lines.first_arrival_ms, runner.machine.state.floor_ms)
            if topic_name in runner.readable and first_ms <= report.lines.last_arrival_ms:
                lines = replace(report.lines, first_arrival_ms=first_ms)
                audiences[ClockReport(lines)].append(runner)
        return audiences

    async def _warn(
        self, topic_id: bytes, topic_name: str, report: ClockReport, runners: Sequence[RuleRunner]
    ) -> None:
        selection = LineSelection(only=report.lines)
        rules = [(each, each.machine.state.rule, each.access) for each in runners if each.access]
        searches = [LineSearch(rule.search_query, access) for _, rule, access in rules]
        found = await matching_lines(self._queries, topic_id, topic_name, selection, searches)
        senders: dict[LineRef, str] = {}
        for (runner, rule, _), (series, window) in zip(rules, found, strict=True):
            for key in window.groups:
                line = series.newest_lines(window, key)[0]
                if line not in senders:
                    senders[line] = await self._sender_of(line)
                runner.arrival_warnings.add(rule, ArrivalWarning(topic_name, report, senders[line]))

    async def _sender_of(self, line: LineRef) -> str:
        """Return the service and the host of a line, as far as it has them."""
        names = [
            f"the {field} {as_code(visible(name[:_NAME_LENGTH_MAX]))}"
            for hit in await self._queries.read_lines([line], _SAMPLE_S)
            for field, name in (("service", hit.line.service), ("host", hit.line.host))
            if name
        ]
        return " on ".join(names)
