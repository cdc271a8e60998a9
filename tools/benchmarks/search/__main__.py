"""``make bench NAME=search``: measures searches on one node, and says which goals they meet.

Variables: MEGABYTES (the size of the large topic), REPEAT (the runs per median), SECONDS (the time
per producer latency), ONLY (``speed`` or ``scaling``). The run needs grep, jq and temporary disk
space of 2.3 times MEGABYTES, plus 700 MB. It fails if a search returns the wrong number of hits,
but not if it misses a goal.

With BASELINE, a git revision, it instead compares the CPU time of searches with that version's.
CORPUS then names a file of lines to search in place of the generated ones.
"""

import asyncio
import math
import os
import shlex
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from millstream import Admin, NewTopic, search
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.request_cost.versions import BenchmarkError, Version, unpack
from tools.benchmarks.report import Report
from tools.benchmarks.search.baseline import compare_with, lines_of
from tools.benchmarks.search.latency import IDLE, producer_latencies_s
from tools.benchmarks.search.lines import FIELD_FILTER, FIELD_QUERY, RARE_LITERAL, Lines
from tools.benchmarks.search.loading import Records, copied_to, send, send_as_kafka
from tools.benchmarks.search.scaling import measure_scaling
from tools.benchmarks.search.timing import Timer, WrongHitsError
from tools.figures import integer, progress, selection

_MEGABYTES_MIN = 50
_PARTITIONS = 3
_RECENT_MS = 5 * 60_000
# The lines are 10 ms apart, or more if the smaller topic would otherwise span less than this.
_SPAN_MS_MIN = 2 * _RECENT_MS
_GAP_MS_MIN = 10
_NEWEST = 100
# The time for the last five minutes "does not grow" if it differs by no more than the usual noise.
_GROWTH_MAX = 1.25
# No literal can exclude a line from this query, and no line matches it.
_PARSING_QUERY = "NOT level=*"


class Bench:
    """The measurements, on a node with the topics "large" and "tenth"."""

    def __init__(self, node: EmbeddedNode, megabytes: int, repeat: int, report: Report) -> None:
        self._node = node
        self._megabytes = megabytes
        self._report = report
        self._timer = Timer(report, repeat)
        self._plain = node.folder / "plain.log"
        self._lines = Lines(round(time.time()) * 1000)
        self.count = self._lines.count_in(megabytes)
        self._gap_ms = max(_GAP_MS_MIN, math.ceil(_SPAN_MS_MIN / (self.count // 10)))

    def run(self, seconds: int) -> None:
        """Load the topics and take all measurements, with this time per producer latency."""
        self.load()
        self.newest_errors()
        self.rare_literal()
        self.field_query()
        self.last_five_minutes()
        self.producers(seconds)
        self.batch_formats()

    def load(self) -> None:
        """Write both topics, and a plain file with the lines of the large one."""
        progress(f"writing {self.count:,} lines")
        large = copied_to(self._plain, self._lines.generate(self.count, self._gap_ms))
        send(self._node.address, self._topic("large"), large)
        tenth = self._lines.generate(self.count // 10, self._gap_ms)
        send(self._node.address, self._topic("tenth"), tenth)

    def newest_errors(self) -> None:
        """This must be the node's first search, because it measures the start of the workers."""
        sdk = self._sdk("large", "level=error", newest_first=True, limit=_NEWEST)
        command = self._shell(self._command("search", "large", "level=error", "-n", str(_NEWEST)))
        ways = {"SDK, cold workers": sdk, "SDK, warm workers": sdk, "command line": command}
        for way, work in ways.items():
            name = f"newest {_NEWEST} errors, {way}"
            seconds = self._timer.timed(name, work, _NEWEST, once="cold" in way)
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
        hits = self._lines.field_hits(self.count)
        timed = partial(self._timer.timed, hits=hits, megabytes=self._megabytes)
        jq = self._consumed_by(f"jq -c {shlex.quote(FIELD_FILTER)}")
        jq_s = timed("field query, consume | jq", jq, once=True)
        for way, work in self._ways(FIELD_QUERY).items():
            seconds = timed(f"field query, {way}", work)
            self._report.at_least(f"field query, {way}, times jq's speed", jq_s / seconds, 15)

    def last_five_minutes(self) -> None:
        """Search the same recent lines in both topics, in turns because the times are short."""
        since_ms = self._lines.end_ms - _RECENT_MS
        hits = self._lines.field_hits(_RECENT_MS // self._gap_ms + 1)
        works = {
            f"last five minutes, {size} MB topic": self._sdk(topic, FIELD_QUERY, since=since_ms)
            for topic, size in (("tenth", self._megabytes // 10), ("large", self._megabytes))
        }
        tenth_s, large_s = self._timer.timed_in_turns(works, hits)
        name = "last five minutes, growth with a topic ten times larger"
        self._report.at_most(name, large_s / tenth_s, _GROWTH_MAX)

    def producers(self, seconds: int) -> None:
        """Compare a producer's latency during full scans with its usual latency."""
        queries = {"scan for a literal": RARE_LITERAL, "scan that parses all": _PARSING_QUERY}
        address, p99_ms = self._node.address, {}
        live = self._topic("live")
        found = asyncio.run(producer_latencies_s(address, live, "large", queries, seconds))
        for name, latencies_s in found.items():
            percentiles_ms = [1000 * one for one in statistics.quantiles(latencies_s, n=100)]
            p99_ms[name] = percentiles_ms[98]
            self._report.add(f"producer, {name}, p50, ms", percentiles_ms[49])
            self._report.add(f"producer, {name}, p99, ms", p99_ms[name])
        for name in queries:
            ratio = p99_ms[name] / p99_ms[IDLE]
            self._report.at_most(f"producer's p99, {name}, times the usual", ratio, 2)

    def batch_formats(self) -> None:
        """Repeat both queries on smaller topics with other kinds of batches."""
        sdk = partial(send, self._node.address)
        for kind, share, write in (
            ("uncompressed", 20, sdk),
            ("zstd", 20, partial(sdk, compression_type="zstd")),
            ("Kafka-format", 20, partial(send_as_kafka, self._node.kafka_bootstrap)),
            ("one-record", 100, partial(sdk, batch_size=1)),
        ):
            megabytes = self._megabytes / share
            count = self._lines.count_in(megabytes)
            write(self._topic(kind), self._lines.generate(count, self._gap_ms))
            for name, query, hits in (
                ("rare literal", RARE_LITERAL, 1),
                ("field query", FIELD_QUERY, self._lines.field_hits(count)),
            ):
                label = f"{name}, {megabytes:g} MB of {kind} batches"
                self._timer.timed(label, self._sdk(kind, query), hits, megabytes)

    def _topic(self, name: str) -> str:
        with Admin(bootstrap_servers=self._node.address) as admin:
            admin.create_topics([NewTopic(name, partitions=_PARTITIONS)])
        return name

    def _ways(self, query: str) -> dict[str, Callable[[], int]]:
        command = self._shell(self._command("search", "large", query))
        return {"SDK": self._sdk("large", query), "command line": command}

    def _sdk(self, topic: str, query: str, **options: Any) -> Callable[[], int]:
        address = self._node.address
        return lambda: len(list(search(topic, query, bootstrap_servers=address, **options)))

    def _consumed_by(self, program: str) -> Callable[[], int]:
        return self._shell(f"{self._command('consume', 'large', '-e')} | {program}")

    def _command(self, *words: str) -> str:
        script = Path(sys.executable).with_name("millstream")
        return shlex.join([str(script), *words, "-b", self._node.address])

    def _shell(self, command: str) -> Callable[[], int]:
        # The output goes to a pipe, because grep stops at the first hit if it goes to /dev/null.
        words = ["bash", "-o", "pipefail", "-c", command]
        environment = {**os.environ, "LC_ALL": "C"}
        return lambda: subprocess.check_output(words, env=environment).count(b"\n")


def _compare(baseline: Version, lines: Lines, megabytes: int, repeat: int) -> None:
    report = Report()
    records: Callable[[], Records]
    if corpus := os.environ.get("CORPUS"):
        records = partial(lines_of, Path(corpus), lines.end_ms)
        megabytes = round(Path(corpus).stat().st_size / 1e6)
    else:
        records = partial(lines.generate, lines.count_in(megabytes), _GAP_MS_MIN)
    compare_with(baseline, records, repeat, report)
    report.print(megabytes=megabytes, baseline=baseline.name, repeat=repeat)


def main() -> None:
    """Run all measurements, and print the verdicts and the result line."""
    megabytes, seconds = integer("MEGABYTES", 2000), integer("SECONDS", 10)
    repeat = integer("REPEAT", 3)
    if megabytes < _MEGABYTES_MIN or seconds < 1 or repeat < 1:
        sys.exit(f"MEGABYTES must be at least {_MEGABYTES_MIN}, and SECONDS and REPEAT at least 1")
    parts = selection("ONLY", ("speed", "scaling"))
    if missing := [name for name in ("bash", "grep", "jq") if not shutil.which(name)]:
        sys.exit(f"this benchmark needs {' and '.join(missing)}")
    # SIGTERM also stops the node and removes its gigabytes of data.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    report = Report()
    lines = Lines(round(time.time()) * 1000)
    with tempfile.TemporaryDirectory(prefix="millstream-bench-") as folder:
        try:
            if revision := os.environ.get("BASELINE"):
                _compare(unpack(revision, Path(folder)), lines, megabytes, repeat)
                return
            node = EmbeddedNode(Path(folder))
            try:
                node.start()
                if "speed" in parts:
                    Bench(node, megabytes, repeat, report).run(seconds)
                if "scaling" in parts:
                    measure_scaling(node, lines, report)
            finally:
                node.stop()
        except (BenchmarkError, WrongHitsError) as error:
            sys.exit(str(error))
    report.print(megabytes=megabytes, lines=lines.count_in(megabytes), repeat=repeat)


if __name__ == "__main__":
    main()
