"""Measures searches against grep and jq, in each batch format, and beside a producer."""

import asyncio
import shlex
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from millstream import search
from tests.cluster.embedded_node import EmbeddedNode
from tools.benchmarks.report import Report
from tools.benchmarks.search.latency import IDLE, producer_latencies_s, report_latencies
from tools.benchmarks.search.lines import FIELD_FILTER, FIELD_QUERY, RARE_LITERAL, Lines, count_in
from tools.benchmarks.search.loading import copied_to, send, send_as_kafka
from tools.benchmarks.search.nodes import new_topic, running_node, wait_for_sealing
from tools.benchmarks.search.timing import Timer, printed_lines
from tools.figures import progress

_LARGE, _TENTH = "logs.large", "logs.tenth"
_PARTITIONS = 3
_RECENT_MS = 5 * 60_000
# The lines are 10 ms apart, or more if the smaller topic would otherwise span less than this.
_SPAN_MS_MIN = 2 * _RECENT_MS
_GAP_MS_MIN = 10
_NEWEST = 100
# The time for the last five minutes "does not grow" if it differs by no more than the usual noise.
_GROWTH_MAX = 1.25
# Neither a literal nor a column can exclude a line from this query, and no line matches it.
_PARSING_QUERY = "NOT span_id=*"
# The index cannot exclude a row group from this query, and no line matches it.
_SCANNING_QUERY = "7f3z"


def measure_speed(megabytes: int, repeat: int, seconds: int, report: Report) -> None:
    """Take all measurements, with ``seconds`` per producer latency. Raises WrongHitsError."""
    with running_node() as node:
        bench = _Bench(node, megabytes, repeat, report)
        bench.load()
        bench.newest_errors()
        bench.rare_literal()
        bench.field_query()
        bench.last_five_minutes()
        bench.producers(seconds)
        bench.batch_formats()


class _Bench:
    """The measurements, on a node with a large log topic and another that is a tenth as large."""

    def __init__(self, node: EmbeddedNode, megabytes: int, repeat: int, report: Report) -> None:
        self._node = node
        self._megabytes = megabytes
        self._report = report
        self._timer = Timer(report, repeat)
        self._plain = node.folder / "plain.log"
        count = count_in(megabytes)
        span_ms = max(_GAP_MS_MIN * count, 10 * _SPAN_MS_MIN)
        self._large, self._tenth = Lines(count, span_ms), Lines(count // 10, span_ms // 10)

    def load(self) -> None:
        """Write both topics, and a plain file with the lines of the large one."""
        progress(f"writing {self._large.count:,} lines")
        send(self._node.address, self._topic(_LARGE), copied_to(self._plain, self._large))
        send(self._node.address, self._topic(_TENTH), self._tenth)
        wait_for_sealing(self._node.folder / "data", self._node.admin_port)

    def newest_errors(self) -> None:
        """This must be the node's first search, because it measures the start of the workers."""
        sdk = self._sdk(_LARGE, "level=error", newest_first=True, limit=_NEWEST)
        command = self._shell(self._command("search", _LARGE, "level=error", "-n", str(_NEWEST)))
        ways = {"SDK, cold workers": sdk, "SDK, warm workers": sdk, "command line": command}
        hits = min(_NEWEST, len(self._large.facts.errors))
        for way, work in ways.items():
            name = f"newest {_NEWEST} errors, {way}"
            seconds = self._timer.timed(name, work, hits, once="cold" in way)
            self._report.at_most(f"{name}, seconds", seconds, 0.3)

    def rare_literal(self) -> None:
        """Find one line, with search and with grep."""
        timed = partial(self._timer.timed, hits=1, megabytes=self._megabytes)
        grep = f"grep -F {RARE_LITERAL}"
        plain = self._shell(f"{grep} {shlex.quote(str(self._plain))}")
        grep_s = timed("rare literal, grep -F on a plain file", plain)
        for way, work in self._ways(RARE_LITERAL).items():
            seconds = timed(f"rare literal, {way}", work)
            self._report.at_least(
                f"rare literal, {way}, times grep's speed", grep_s / seconds, 1 / 3
            )
        timed("rare literal, consume | grep", self._consumed_by(grep), once=True)

    def field_query(self) -> None:
        """Find the errors of one service, with search and with jq."""
        hits = self._large.facts.field_hits()
        timed = partial(self._timer.timed, hits=hits, megabytes=self._megabytes)
        jq = self._consumed_by(f"jq -c {shlex.quote(FIELD_FILTER)}")
        jq_s = timed("field query, consume | jq", jq, once=True)
        for way, work in self._ways(FIELD_QUERY).items():
            seconds = timed(f"field query, {way}", work)
            self._report.at_least(f"field query, {way}, times jq's speed", jq_s / seconds, 15)

    def last_five_minutes(self) -> None:
        """Search equally many recent lines in both topics, in turns because the times are short."""
        since_ms = self._large.end_ms - _RECENT_MS
        works = {
            f"last five minutes, {lines.facts.size_bytes / 1e6:.0f} MB topic": (
                self._sdk(topic, FIELD_QUERY, since=since_ms),
                lines.facts.field_hits(since_ms),
            )
            for topic, lines in ((_TENTH, self._tenth), (_LARGE, self._large))
        }
        tenth_s, large_s = self._timer.timed_in_turns(works)
        name = "last five minutes, growth with a topic ten times larger"
        self._report.at_most(name, large_s / tenth_s, _GROWTH_MAX)

    def producers(self, seconds: int) -> None:
        """Compare a producer's latency during full scans with its usual latency."""
        queries = {"scan for a literal": _SCANNING_QUERY, "scan that parses all": _PARSING_QUERY}
        address, live = self._node.address, self._topic("live")
        found = asyncio.run(producer_latencies_s(address, live, _LARGE, queries, seconds))
        report_latencies(found, IDLE, self._report)

    def batch_formats(self) -> None:
        """Repeat both queries on smaller, unsealed topics with other kinds of batches."""
        sdk = partial(send, self._node.address)
        for kind, share, write in (
            ("uncompressed", 20, sdk),
            ("zstd", 20, partial(sdk, compression_type="zstd")),
            ("Kafka-format", 20, partial(send_as_kafka, self._node.kafka_bootstrap)),
            ("one-record", 100, partial(sdk, batch_size=1)),
        ):
            megabytes = self._megabytes / share
            lines = Lines(count_in(megabytes))
            write(self._topic(kind), lines)
            for name, query, hits in (
                ("rare literal", RARE_LITERAL, 1),
                ("field query", FIELD_QUERY, lines.facts.field_hits()),
            ):
                label = f"{name}, {megabytes:g} MB of {kind} batches"
                self._timer.timed(label, self._sdk(kind, query), hits, megabytes)

    def _topic(self, name: str) -> str:
        return new_topic(self._node.address, name, _PARTITIONS)

    def _ways(self, query: str) -> dict[str, Callable[[], int]]:
        command = self._shell(self._command("search", _LARGE, query))
        return {"SDK": self._sdk(_LARGE, query), "command line": command}

    def _sdk(self, topic: str, query: str, **options: Any) -> Callable[[], int]:
        address = self._node.address
        return lambda: len(list(search(topic, query, bootstrap_servers=address, **options)))

    def _consumed_by(self, program: str) -> Callable[[], int]:
        return self._shell(f"{self._command('consume', _LARGE, '-e')} | {program}")

    def _command(self, *words: str) -> str:
        script = Path(sys.executable).with_name("millstream")
        return shlex.join([str(script), *words, "-b", self._node.address])

    def _shell(self, command: str) -> Callable[[], int]:
        return partial(printed_lines, "bash", "-o", "pipefail", "-c", command)
