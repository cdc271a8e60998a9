"""Measures the cost of spans beside that of OTLP logs, and the time to open a trace."""

import time
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import chain, count, islice, takewhile
from pathlib import Path
from random import Random

import millstream
from millstream_server.cli.commands.nodes.local.sample.traffic import sample_lines
from millstream_server.logs.ingestion.otlp.signals import LOGS, TRACES, Signal
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.loki_pushes import PROTOBUF
from tools.benchmarks.exports import log_export
from tools.benchmarks.report import Report
from tools.benchmarks.search.nodes import folder_bytes, running_node, wait_for_sealing
from tools.benchmarks.search.pushes import Push, PushFile, post_all
from tools.benchmarks.search.span_corpus import EXPORT_RECORDS, SpanCorpus
from tools.benchmarks.search.timing import Timer, cpu_seconds_with_workers
from tools.figures import progress

# The default of MEGABYTES gives a million spans.
_SPANS_PER_MEGABYTE = 1000
_LARGE_TRACE = 10_000
_USUAL_TRACE = 20
_LOADING_RATIO_MAX = 1.5
_OPENING_RATIO_MAX = 2


def measure_traces(megabytes: int, repeat: int, folder: Path, report: Report) -> None:
    """Load spans into one node, and as many bytes of logs into another. Raises WrongHitsError."""
    spans = megabytes * _SPANS_PER_MEGABYTE
    corpus = SpanCorpus(time.time_ns())
    with running_node() as node:
        exports = corpus.exports(spans, _LARGE_TRACE)
        size, span_cost = _load(node, TRACES, exports, folder, report)
        report.add("records", sum(corpus.sizes.values()), column=TRACES.name)
        usual = next(trace for trace, own in corpus.sizes.items() if own == _USUAL_TRACE)
        for trace in (usual, max(corpus.sizes, key=corpus.sizes.__getitem__)):
            _open(node.address, trace, corpus.sizes[trace], Timer(report, repeat), report)
    with running_node() as node:
        _, log_cost = _load(node, LOGS, _log_exports(size), folder, report)
    report.at_most("CPU per byte, spans to logs", span_cost / log_cost, _LOADING_RATIO_MAX)


def _log_exports(size: int) -> Iterator[bytes]:
    now_ms = time.time_ns() // 10**6
    days = (
        takewhile(lambda line: line.timestamp_ms < now_ms, sample_lines(now_ms, Random(seed)))
        for seed in count()
    )
    lines = (line.value for line in chain.from_iterable(days))
    while size > 0:
        export = log_export(list(islice(lines, EXPORT_RECORDS)))
        size -= len(export)
        yield export


def _load(
    node: EmbeddedNode, signal: Signal, exports: Iterable[bytes], folder: Path, report: Report
) -> tuple[int, float]:
    """Return the size of the exports, and the CPU time per MB to receive and seal them."""
    progress(f"generating and loading {signal.name}")
    pushes = PushFile(folder / signal.name, map(partial(Push, PROTOBUF), exports))
    size = sum(len(push.body) for push in pushes)
    data = node.folder / "data"
    before_s = cpu_seconds_with_workers(node.pid)
    post_all(node.address, signal.http_path, pushes)
    wait_for_sealing(data, node.admin_port, tail_bytes=0)
    cpu_s = cpu_seconds_with_workers(node.pid) - before_s
    add = partial(report.add, column=signal.name)
    add("exports, MB", size / 1e6)
    add("CPU to load and seal, s", cpu_s)
    add("disk space, MB", folder_bytes(data) / 1e6)
    return size, cpu_s / (size / 1e6)


def _open(address: str, trace: str, spans: int, timer: Timer, report: Report) -> None:
    def search() -> int:
        return len(list(millstream.search("@logs", f"trace_id={trace}", bootstrap_servers=address)))

    def open_trace() -> int:
        return len(millstream.search_trace(trace, bootstrap_servers=address).rows)

    search_s, open_s = timer.timed_in_turns(
        {
            f"search for the id of {spans:,} spans": (search, spans),
            f"open the trace of {spans:,} spans": (open_trace, spans),
        }
    )
    report.at_most(f"{spans:,} spans, trace to search", open_s / search_s, _OPENING_RATIO_MAX)
