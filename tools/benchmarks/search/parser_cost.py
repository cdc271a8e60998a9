"""Compares the CPU time of users' parsers with that of the built-in formats, on the same lines.

The scans and the sealing jobs run in this process, because a node's other work would hide the
difference. Each figure is the time with parsers divided by the time without them.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple

from millstream import Parser
from millstream._admin.parsers.messages import parser_message
from millstream.v1.search_service_pb2 import SearchCounting
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.loki.streams import PushedStream
from millstream_server.logs.parsers.definitions.definition import rule_of
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.scan import scan
from tests.fakes.sealed_files import NOW_MS, Batches, Disk
from tests.fakes.stored_batches import framed
from tools.benchmarks.report import Report
from tools.benchmarks.search.entries import NS_PER_MS, Entry
from tools.benchmarks.search.fleet.corpus import FleetCorpus
from tools.benchmarks.search.fleet.parsers import COMBINED, LOGBACK, PYTHON, fleet_parsers
from tools.benchmarks.search.timing import cpu_seconds_of

_FLEET_MEGABYTES = 30
_LINES_MAX = 12_000
_BATCH_LINES = 200
_PERIOD_MS = 3_600_000
_GROUPS_MAX = 100_000
_TIMES_BUILT_IN_MAX = 1.1


class _Case(NamedTuple):
    """The lines of some services, their parsers, and a field that exists without them too."""

    name: str
    #: Empty: all services.
    services: Sequence[str]
    parsers: Sequence[Parser]
    field: str


def _case(name: str, services: Sequence[str], field: str, **notation: str) -> _Case:
    where = " OR ".join(f"service={service}" for service in services)
    return _Case(name, services, [Parser(name, where=where, **notation)], field)


_CASES = (
    _case("nginx", ["assets"], "path", nginx=COMBINED),
    _case("python", ["storefront"], "logger", python=PYTHON),
    _case("logback", ["checkout"], "logger", logback=LOGBACK),
    _Case("20 parsers", (), fleet_parsers(20), "path"),
)


def measure_parsers(repeat: int, report: Report) -> None:
    """Add the ratios for counts of unsealed lines, and for sealing."""
    period_ns = range((NOW_MS - _PERIOD_MS) * NS_PER_MS, NOW_MS * NS_PER_MS)
    fleet = list(FleetCorpus(_FLEET_MEGABYTES, period_ns))
    for case in _CASES:
        own = [entry for entry in fleet if not case.services or entry.pod.service in case.services]
        parsers = ParserSet(rule_of(parser_message(parser)) for parser in case.parsers)
        for name, work in _kinds_of_work(_batches_of(own[:_LINES_MAX]), case.field):
            _ratio(work, parsers)  # This compiles the patterns.
            ratios = [_ratio(work, parsers) for _ in range(repeat)]
            report.add(f"{case.name}: {name}, times built-in", *ratios, at_most=_TIMES_BUILT_IN_MAX)


def _batches_of(entries: Sequence[Entry]) -> Batches:
    streams = {pod: PushedStream(pod.loki_labels()) for pod in {entry.pod for entry in entries}}
    batches = Batches()
    for start in range(0, len(entries), _BATCH_LINES):
        own = entries[start : start + _BATCH_LINES]
        headers = [streams[entry.pod].headers(entry.time_ns % NS_PER_MS) for entry in own]
        batches.add([entry.text.encode() for entry in own], headers=headers)
    return batches


def _kinds_of_work(batches: Batches, field: str) -> Iterator[tuple[str, Callable[[bytes], object]]]:
    """Yield the name of each kind, and a function that takes the encoded parsers."""
    for name in (field, "level"):
        yield f"count by {name}", partial(_count, framed(*batches), batches.end_offset, name)
    yield "sealing", lambda parsers: Disk().seal(batches, parsers=parsers)


def _count(frames: bytes, line_count: int, field: str, parsers: bytes) -> None:
    counts = pb.CountOptions(counting=SearchCounting(fields=[field]), groups_max=_GROUPS_MAX)
    request = pb.SearchSpanRequest(end_offset=line_count, counts=counts, parsers=parsers)
    response = scan(BatchSource(frames), request, lambda: False)
    assert not response.remaining


def _ratio(work: Callable[[bytes], object], parsers: ParserSet) -> float:
    return cpu_seconds_of(partial(work, parsers.encoded)) / cpu_seconds_of(partial(work, b""))
