"""Measures a broker's memory and searches while its logs grow tenfold. The goals are for 10 GB."""

from functools import partial
from itertools import islice

from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.process_status import descendants, pss_megabytes, rss_megabytes
from tools.benchmarks.report import Report
from tools.benchmarks.search.lines import Lines, count_in
from tools.benchmarks.search.loading import send
from tools.benchmarks.search.nodes import new_topic, running_node, wait_for_sealing
from tools.benchmarks.search.questions import HISTOGRAM, TRACE_ID, ask, questions_about
from tools.benchmarks.search.timing import seconds_of
from tools.figures import progress

_GOALS_MS = {TRACE_ID: 1000, HISTOGRAM: 2000}
# Memory "does not grow" if it differs by no more than the allocator's usual noise.
_MEMORY_GROWTH_MAX = 1.15


def measure_growth(megabytes: int, repeat: int, report: Report) -> None:
    """Search after a tenth of the lines, and after all of them. Raises WrongHitsError."""
    lines = Lines(count_in(megabytes))
    records, memory = iter(lines), []
    with running_node() as node:
        topic = new_topic(node.address, "logs")
        for size, count in ((megabytes // 10, lines.count // 10), (megabytes, None)):
            label = f"{size:,} MB of logs"
            progress(f"writing up to {label}")
            send(node.address, topic, islice(records, count))
            wait_for_sealing(node.folder / "data", node.admin_port)
            for name, goal_ms in _GOALS_MS.items():
                first_ms, *runs_ms = (_ms(node, lines, name, turn) for turn in range(1 + repeat))
                report.add(f"{label}, {name}, first search, ms", first_ms)
                report.add(f"{label}, {name}, ms", *runs_ms, at_most=None if count else goal_ms)
            memory.append(rss_megabytes(node.pid))
            report.add(f"{label}, broker's memory, MB", memory[-1])
            workers = sum(map(pss_megabytes, descendants(node.pid)))
            report.add(f"{label}, workers' memory, MB", workers)
    growth = memory[1] / memory[0]
    report.at_most("broker's memory, growth with ten times the logs", growth, _MEMORY_GROWTH_MAX)


def _ms(node: EmbeddedNode, lines: Lines, name: str, turn: int) -> float:
    """Time the request that the console sends for the last day of all log topics."""
    question = questions_about(lines.facts, turn)[name]
    work = partial(ask, node.address, "@logs", question, since=lines.start_ms, until=lines.end_ms)
    return 1000 * seconds_of(name, work, question.answer)
