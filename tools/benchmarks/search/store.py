"""Measures the cost of loading logs and of searching them, sealed and unsealed, in each store."""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import product
from typing import NamedTuple

from tools.benchmarks.report import Report
from tools.benchmarks.search.fields import measure_fields
from tools.benchmarks.search.nodes import folder_bytes
from tools.benchmarks.search.patterns import measure_patterns
from tools.benchmarks.search.questions import TRACE_ID, Question
from tools.benchmarks.search.stores import LogStore, MillstreamStore, Rivals, running_stores
from tools.benchmarks.search.timing import (
    WrongHitsError,
    cpu_seconds_with_workers,
    printed_lines,
    seconds_of,
)
from tools.benchmarks.search.usage import sampled_usage
from tools.benchmarks.search.workloads import JsonWorkload, Workload
from tools.figures import progress

DISK = "disk with indexes, % of the raw size"
LOADING_CPU = "server CPU to load, with sealing and merges, seconds"
LOADING_MEMORY = "peak memory while loading, MB"
SEARCH_MEMORY = "peak memory while searching, MB"
GREP = "grep -F"

_TURNS_PER_RUN = 3
# A search gets no further turns in a store once it has used this much CPU time per run.
_CPU_MS_PER_RUN = 1000


def measure_store(
    day: Workload, recent: Workload, rivals: Rivals, repeat: int, report: Report
) -> None:
    """Load one store after another, and search them in turns. Then do the same with new stores and
    the ``recent`` lines, which stay unsealed. Raises WrongHitsError, after all measurements."""
    searcher = _Searcher(repeat, report)
    with running_stores(rivals, day, is_sealed=True) as stores:
        for store in stores:
            load(store, day, report)
        for store in stores:
            store.restart()
        searcher.search_sealed(stores, day)
        if isinstance(day, JsonWorkload):
            _measure_json_only(stores, day, repeat, report)
    with running_stores(rivals, recent, is_sealed=False) as stores:
        for store in stores:
            progress(f"writing {recent.line_count:,} lines to {store.name}, which stay unsealed")
            store.warm_up()
            store.send()
        searcher.search_unsealed(stores, recent)
    if searcher.wrong_answers:
        raise WrongHitsError("\n".join(searcher.wrong_answers.values()))


def load(store: LogStore, workload: Workload, report: Report) -> None:
    """Send the lines, and add the cost to the store's column."""
    progress(f"writing {workload.line_count:,} lines to {store.name}")
    add = partial(report.add, column=store.name)
    before_bytes = folder_bytes(store.data_folder)
    before_s = cpu_seconds_with_workers(store.pid)
    with sampled_usage(store.pid) as usage:
        store.send()
        usage.sample()
        receiving_s = cpu_seconds_with_workers(store.pid) - before_s - usage.sealing_cpu_s
        store.settle()
    add(DISK, 100 * (folder_bytes(store.data_folder) - before_bytes) / workload.size_bytes)
    add(LOADING_CPU, cpu_seconds_with_workers(store.pid) - before_s)
    add(LOADING_MEMORY, usage.peak_megabytes)
    if not isinstance(store, MillstreamStore):
        return
    add("broker, lines per CPU second", workload.line_count / receiving_s)
    if workload.request_count:
        add("broker, per request, CPU ms", 1000 * receiving_s / workload.request_count)
    if usage.sealing_cpu_s:
        add("sealing worker, lines per CPU second", workload.line_count / usage.sealing_cpu_s)


class _SearchRun(NamedTuple):
    """The cost of one search. The CPU time is that of the server and its workers."""

    elapsed_ms: float
    cpu_ms: float


# The runs by the name of the store and the name of the question.
_SearchRuns = dict[tuple[str, str], list[_SearchRun]]


class _Searcher:
    """Times searches and checks their answers. A wrong answer does not end a long benchmark."""

    def __init__(self, repeat: int, report: Report) -> None:
        self._repeat = repeat
        self._report = report
        #: The description of each wrong answer, by the store and the question.
        self.wrong_answers: dict[str, str] = {}

    def search_sealed(self, stores: Sequence[LogStore], workload: Workload) -> None:
        """Search stores that have just started."""
        first_name, first_question = next(iter(workload.questions(0).items()))
        with ExitStack() as stack:
            usages = [stack.enter_context(sampled_usage(store.pid)) for store in stores]
            for store in stores:
                if cold := self._run(store, first_name, first_question):
                    name = f"{first_name}, after a restart, ms"
                    self._report.add(name, cold.elapsed_ms, column=store.name)
            found = self._run_in_turns(stores, workload.questions)
        for (column, name), runs in found.items():
            warm = runs[1:] or runs
            self._report.add(f"{name}, ms", *(run.elapsed_ms for run in warm), column=column)
            self._report.add(f"{name}, CPU ms", *(run.cpu_ms for run in warm), column=column)
        for store, usage in zip(stores, usages, strict=True):
            self._report.add(SEARCH_MEMORY, usage.peak_megabytes, column=store.name)

    def search_unsealed(self, stores: Sequence[LogStore], workload: Workload) -> None:
        """A question's first run is listed separately, because later ones may profit from it."""
        questions = workload.unsealed_questions()
        for (column, name), runs in self._run_in_turns(stores, lambda _: questions).items():
            first_ms, *later_ms = (run.cpu_ms for run in runs)
            self._report.add(f"unsealed, {name}, first search, CPU ms", first_ms, column=column)
            self._report.add(f"unsealed, {name}, CPU ms", *later_ms or [first_ms], column=column)

    def _run_in_turns(
        self, stores: Sequence[LogStore], questions_of: Callable[[int], Mapping[str, Question]]
    ) -> _SearchRuns:
        """Alternate between the stores, so that noise affects them alike."""
        found: _SearchRuns = defaultdict(list)
        cpu_ms_max = _CPU_MS_PER_RUN * self._repeat
        for turn in range(1 + _TURNS_PER_RUN * self._repeat):
            progress(f"searching, turn {turn + 1}")
            for (name, question), store in product(questions_of(turn).items(), stores):
                key = store.name, name
                used_ms = sum(run.cpu_ms for run in found.get(key, ()))
                if used_ms < cpu_ms_max and (run := self._run(store, name, question)):
                    found[key].append(run)
        return found

    def _run(self, store: LogStore, name: str, question: Question) -> _SearchRun | None:
        """Return None if the store cannot run the search, or has answered it wrongly."""
        title = f"{store.name}, {name}"
        answer = store.true_answer(question)
        if answer is None or title in self.wrong_answers:
            return None
        before_s = cpu_seconds_with_workers(store.pid)
        try:
            elapsed_s = seconds_of(title, partial(store.ask, question), answer)
        except WrongHitsError as error:
            progress(str(error))
            self.wrong_answers[title] = str(error)
            return None
        return _SearchRun(1000 * elapsed_s, 1000 * (cpu_seconds_with_workers(store.pid) - before_s))


def _measure_json_only(
    stores: Sequence[LogStore], workload: JsonWorkload, repeat: int, report: Report
) -> None:
    """Measure grep, and the listings of fields and patterns. Raises WrongHitsError."""
    runs_ms = []
    for turn in range(_TURNS_PER_RUN * repeat):
        # The longest text is the one that grep finds fastest.
        trace = workload.questions(turn)[TRACE_ID]
        grep = partial(printed_lines, "grep", "-F", trace.query, str(workload.plain))
        runs_ms.append(1000 * seconds_of(GREP, grep, trace.answer))
    report.add(f"{TRACE_ID}, ms", *runs_ms, column=GREP)
    [topic] = workload.topics
    for store in stores:
        if isinstance(store, MillstreamStore):
            for measure in (measure_fields, measure_patterns):
                measure(store.node.address, topic, workload.lines, repeat, store.name, report)
