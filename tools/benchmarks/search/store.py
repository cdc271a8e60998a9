"""Measures the disk use and the searches of a day's logs, beside grep and VictoriaLogs."""

import statistics
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from tools.benchmarks.report import Report
from tools.benchmarks.search.fields import measure_fields
from tools.benchmarks.search.lines import Facts, Lines, count_in
from tools.benchmarks.search.loading import copied_to, send
from tools.benchmarks.search.nodes import folder_bytes, new_topic, running_node, wait_for_sealing
from tools.benchmarks.search.patterns import measure_patterns
from tools.benchmarks.search.questions import TRACE_ID, Answer, Question, ask, questions_about
from tools.benchmarks.search.timing import cpu_seconds_with_workers, printed_lines, seconds_of
from tools.benchmarks.search.victoria_logs import running_victoria_logs
from tools.figures import progress

_MILLSTREAM, _VICTORIA_LOGS, _GREP = "Millstream", "VictoriaLogs", "grep -F"
_DISK_PERCENT_MAX = 18
_TURNS_PER_RUN = 3


def measure_store(megabytes: int, repeat: int, victoria_logs: str | None, report: Report) -> None:
    """Load one store after another, and search them in turns. Raises WrongHitsError."""
    lines = Lines(count_in(megabytes))
    with running_node() as node, ExitStack() as stack:
        plain, data = node.folder / "plain.log", node.folder / "data"
        topic = new_topic(node.address, "logs")
        with _loading(_MILLSTREAM, node.pid, data, lines, report):
            send(node.address, topic, copied_to(plain, lines))
            wait_for_sealing(data, node.admin_port)
        stores: dict[str, Callable[[Question], Answer]]
        stores = {_MILLSTREAM: partial(ask, node.address, topic)}
        if victoria_logs:
            server = stack.enter_context(running_victoria_logs(victoria_logs))
            with _loading(_VICTORIA_LOGS, server.pid, server.folder, lines, report):
                server.load(plain)
            stores[_VICTORIA_LOGS] = server.ask
        _search(stores, plain, lines.facts, _TURNS_PER_RUN * repeat, report)
        measure_fields(node.address, topic, lines, repeat, _MILLSTREAM, report)
        measure_patterns(node.address, topic, lines, repeat, _MILLSTREAM, report)


@contextmanager
def _loading(store: str, pid: int, data: Path, lines: Lines, report: Report) -> Iterator[None]:
    progress(f"writing {lines.count:,} lines to {store}")
    before_s, before_bytes = cpu_seconds_with_workers(pid), folder_bytes(data)
    yield
    report.add(
        "disk with indexes, % of the raw size",
        100 * (folder_bytes(data) - before_bytes) / lines.facts.size_bytes,
        column=store,
        at_most=_DISK_PERCENT_MAX if store == _MILLSTREAM else None,
    )
    cpu_s = cpu_seconds_with_workers(pid) - before_s
    report.add("server CPU to load, with sealing and merges, seconds", cpu_s, column=store)


def _search(
    stores: Mapping[str, Callable[[Question], Answer]],
    plain: Path,
    facts: Facts,
    turns: int,
    report: Report,
) -> None:
    runs_s = defaultdict(list)
    for turn in range(1 + turns):
        questions = questions_about(facts, turn)
        for store, ask_store in stores.items():
            for name, question in questions.items():
                work = partial(ask_store, question)
                runs_s[store, name].append(seconds_of(f"{store}, {name}", work, question.answer))
        # The longest text is the one that grep finds fastest.
        trace = questions[TRACE_ID]
        grep = partial(printed_lines, "grep", "-F", trace.query, str(plain))
        runs_s[_GREP, TRACE_ID].append(seconds_of(_GREP, grep, trace.answer))
        if turn == 0:  # This turn started the workers.
            runs_s.clear()
    for (store, name), runs in runs_s.items():
        report.add(f"{name}, ms", *(1000 * seconds for seconds in runs), column=store)
    grep_s = statistics.median(runs_s[_GREP, TRACE_ID])
    for name, question in questions.items():
        ratio = statistics.median(runs_s[_MILLSTREAM, name]) / grep_s
        report.at_most(f"{name}, times grep's time", ratio, question.times_grep)
