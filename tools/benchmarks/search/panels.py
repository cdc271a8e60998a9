"""Compares the CPU time of dashboard panels in LogQL with that of the same native searches.

Each panel parses the lines of some services in an hour of the fleet's logs, and counts them for
each minute. The scans run in this process, because a node's other work would hide the difference.
"""

import os
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from millstream.v1.search_service_pb2 import SearchCounting
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.loki.streams import PushedStream
from millstream_server.runtime.system.production import SystemFiles
from millstream_server.sealing.worker.run import run_job
from millstream_server.search.logql.calls.searching import scan_filter_of
from millstream_server.search.logql.series import Matrix
from millstream_server.search.logql.syntax import tree
from millstream_server.search.logql.syntax.parser import parse
from millstream_server.search.results.samples.merge import SampleTotals
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.scan import scan
from millstream_server.search.scan.sealed.scanner import SealedScanner
from millstream_server.storage.sealed.jobs import PlainSource, RewriteJob, Rewritten, SealedPaths
from tests.fakes.sealed_files import NOW_MS, Batches
from tests.fakes.stored_batches import framed
from tools.benchmarks.report import Report
from tools.benchmarks.search.entries import NS_PER_MS
from tools.benchmarks.search.fleet.corpus import FleetCorpus
from tools.benchmarks.search.timing import WrongHitsError, cpu_seconds_of

_HOURS_PER_DAY = 24
_HOUR_MS = 3_600_000
_STEP_MS = 60_000
_START_MS = NOW_MS - NOW_MS % _STEP_MS - _HOUR_MS
_BATCH_LINES = 200
_GROUPS_MAX = 100_000
_TIMES_NATIVE_MAX = 2

#: Runs the scan of one request.
_Scanner = Callable[[pb.SearchSpanRequest], pb.SearchSpanResponse]


class _Panel(NamedTuple):
    """A log query and the label by which a panel groups it, and their native equivalents."""

    name: str
    logql: str
    label: str
    native: str
    field: str


_PATTERN = '<_> - - [<_>] "<verb> <_> <_>" <code> <_>'
_REGEX = r'"(?P<verb>[A-Z]+) \S+ HTTP/[\d.]+" (?P<code>\d+)'
_BY_PATTERN = f'{{service_name="ingress"}} | pattern `{_PATTERN}`'
_BY_REGEX = f'{{service_name="ingress"}} | regexp `{_REGEX}`'
_BY_JSON = '{service_name="payments"} | json | __error__=""'


def _extracting(keyword: str, text: str) -> str:
    escaped = text.replace("\\", "\\\\").replace('"', '\\"')
    return f'service=ingress {keyword}=<"{escaped}">'


_PANELS = (
    _Panel("json", _BY_JSON, "res_statusCode", "service=payments", "res.statusCode"),
    _Panel(
        "json with a filter",
        f'{_BY_JSON} | responseTime > 20 | line_format "{{{{.msg}}}}"',
        "req_url",
        "service=payments responseTime>20",
        "req.url",
    ),
    _Panel("pattern", _BY_PATTERN, "code", _extracting("extract", _PATTERN), "code"),
    _Panel(
        "pattern with a filter",
        f'{_BY_PATTERN} | verb="GET"',
        "code",
        f"{_extracting('extract', _PATTERN)} verb=GET",
        "code",
    ),
    _Panel("regexp", _BY_REGEX, "code", _extracting("extract_regex", _REGEX), "code"),
    _Panel(
        "regexp with a filter",
        f'{_BY_REGEX} | verb="GET" | label_format result="{{{{.code}}}}"',
        "result",
        f"{_extracting('extract_regex', _REGEX)} verb=GET",
        "code",
    ),
)


def measure_panels(megabytes: int, repeat: int, report: Report) -> None:
    """Add the ratios for unsealed and sealed lines. ``megabytes`` is the size of a day's logs."""
    batches = _hour_of_batches(max(1, megabytes // _HOURS_PER_DAY))
    with tempfile.TemporaryDirectory(prefix="millstream-bench-") as folder:
        for tier, scanner in _scanners(batches, Path(folder)):
            for panel in _PANELS:
                by_logql = partial(_logql_counts, scanner, batches.end_offset, panel)
                natively = partial(_native_counts, scanner, batches.end_offset, panel)
                if (found := by_logql()) != (expected := natively()) or not found:
                    raise WrongHitsError(f"{panel.name}: {found} instead of {expected}")
                runs = [(cpu_seconds_of(by_logql), cpu_seconds_of(natively)) for _ in range(repeat)]
                name = f"{tier} panel, {panel.name}"
                report.add(f"{name}, CPU ms", *(1000 * logql_s for logql_s, _ in runs))
                ratios = (logql_s / native_s for logql_s, native_s in runs)
                report.add(f"{name}, times native", *ratios, at_most=_TIMES_NATIVE_MAX)


def _hour_of_batches(megabytes: int) -> Batches:
    period_ns = range(_START_MS * NS_PER_MS, (_START_MS + _HOUR_MS) * NS_PER_MS)
    entries = iter(FleetCorpus(megabytes, period_ns))
    batches = Batches()
    while own := list(islice(entries, _BATCH_LINES)):
        streams = {pod: PushedStream(pod.loki_labels()) for pod in {entry.pod for entry in own}}
        batches.add(
            [entry.text.encode() for entry in own],
            deltas_ms=[entry.time_ns // NS_PER_MS - _START_MS for entry in own],
            headers=[streams[entry.pod].headers(entry.time_ns % NS_PER_MS) for entry in own],
            base_timestamp_ms=_START_MS,
        )
    return batches


def _scanners(batches: Batches, folder: Path) -> Iterator[tuple[str, _Scanner]]:
    """Yield a scanner for each tier. No scan finds the blocks of an earlier one in a cache."""
    frames = framed(*batches)
    yield "unsealed", lambda request: scan(BatchSource(frames), request, lambda: False)

    plain = folder / "log"
    source = PlainSource(str(plain), plain.write_bytes(frames), 0, batches.end_offset)
    paths = SealedPaths(*(f"{plain}.{kind}" for kind in SealedPaths.__struct_fields__))
    result = run_job(RewriteJob((source,), paths, False, 0), SystemFiles())
    assert isinstance(result, Rewritten), result

    def scan_sealed(request: pb.SearchSpanRequest) -> pb.SearchSpanResponse:
        task = pb.ScanTask(request=request)
        task.sealed.parquet_path = os.fsencode(paths.parquet)
        task.sealed.index_path = os.fsencode(paths.index)
        return SealedScanner(SystemFiles()).scan(task, lambda: False).response

    yield "sealed", scan_sealed


def _responses(scanner: _Scanner, request: pb.SearchSpanRequest) -> Iterator[pb.SearchSpanResponse]:
    request.topic = "logs"
    spans = [(request.start_offset, request.end_offset)]
    while spans:
        request.start_offset, request.end_offset = spans.pop()
        response = scanner(request)
        assert not response.error, response.message
        spans += [(rest.start_offset, rest.end_offset) for rest in response.remaining]
        yield response


def _logql_counts(scanner: _Scanner, line_count: int, panel: _Panel) -> Counter[str]:
    query = parse(f"sum by ({panel.label}) (count_over_time({panel.logql} [{_STEP_MS}ms]))")
    assert isinstance(query, tree.VectorAggregation)
    assert isinstance(query.operand, tree.RangeAggregation)
    step_ns = _STEP_MS * NS_PER_MS
    # The clocks of some pods are slightly wrong, so the hour needs one more step.
    end_ns = (_START_MS + _HOUR_MS) * NS_PER_MS + step_ns
    times_ns = range(_START_MS * NS_PER_MS, end_ns + 1, step_ns)
    totals = SampleTotals(query.operand, times_ns, query.grouping)
    request = pb.SearchSpanRequest(end_offset=line_count, logql=scan_filter_of(query.operand.query))
    totals.ask(request)
    for response in _responses(scanner, request):
        list(totals.add(response))
    matrix: Matrix = {}
    list(totals.write(matrix))
    return Counter(
        {labels[0][1]: int(sum(values.values())) for labels, values in matrix.items() if labels}
    )


def _native_counts(scanner: _Scanner, line_count: int, panel: _Panel) -> Counter[str]:
    counting = SearchCounting(fields=[panel.field], interval_ms=_STEP_MS)
    counts = pb.CountOptions(counting=counting, groups_max=_GROUPS_MAX)
    request = pb.SearchSpanRequest(end_offset=line_count, query=panel.native, counts=counts)
    totals: Counter[str] = Counter()
    for response in _responses(scanner, request):
        for group in response.counts.groups:
            totals[group.values[0]] += group.count
    del totals[""]
    return totals
