"""Archives a day's logs, and reads them back without any local record."""

import statistics
import time
from collections import defaultdict
from functools import partial

from millstream import Admin
from tests.cluster.request_cost.versions import BenchmarkError
from tests.waiting import wait_until
from tools.benchmarks.archive.servers import Servers, create_topic, in_own_process
from tools.benchmarks.report import Report
from tools.benchmarks.search.lines import Facts, Lines, count_in
from tools.benchmarks.search.loading import send
from tools.benchmarks.search.nodes import SEALING_TIMEOUT_S, wait_for_sealing
from tools.benchmarks.search.questions import TRACE_ID, Question, ask, questions_about
from tools.benchmarks.search.sealing import consumed_bytes
from tools.benchmarks.search.timing import seconds_of
from tools.figures import progress

_TOPIC = "logs"
_SHARE = "% of the archive downloaded"
_OTHER_ID = "another trace ID, warm"
_LIMITS = {
    f"{TRACE_ID}, cold, ms": 10_000,
    f"{TRACE_ID}, cold, {_SHARE}": 5,
    f"{TRACE_ID}, warm, ms": 2000,
    f"{_OTHER_ID}, ms": 2000,
}
_CONSUMER_MB_PER_S_MIN = 50
_CONSUMED_BYTES_MAX = 2 * 10**9


def measure_reads(megabytes: int, repeat: int, servers: Servers, report: Report) -> None:
    """Archive a log, search it and consume it. Raises BenchmarkError and WrongHitsError."""
    facts, archived_bytes = _archive(count_in(megabytes), servers, report)
    _search(facts, archived_bytes, repeat, servers, report)
    size_bytes, rates, proxy = min(facts.size_bytes, _CONSUMED_BYTES_MAX), [], servers.proxy
    for _ in range(repeat):
        with servers.node() as node:
            proxy.requests.clear()
            rates.append(in_own_process(_consumed_mb_per_s, node.address, size_bytes))
    report.add("consumer, cold, MB/s", *rates)
    report.add("consumer, GET requests per GB", proxy.requests["GET"] / (size_bytes / 1e9))
    report.at_least("consumer, cold, MB/s", statistics.median(rates), _CONSUMER_MB_PER_S_MIN)


def _archive(line_count: int, servers: Servers, report: Report) -> tuple[Facts, int]:
    """Move a new log to the archive, and return its facts and its size there."""
    proxy = servers.proxy
    with servers.node(backup_interval_ms=0) as node:
        create_topic(node.address, _TOPIC, {"remote.storage.enable": "true"})
        progress(f"writing {line_count:,} lines")
        proxy.requests.clear()
        facts = in_own_process(load, node.address, _TOPIC, line_count)
        wait_for_sealing(node.folder / "data", node.admin_port)
    # With default settings, the last file would wait for minutes.
    with (
        servers.node(log_seal_ms=1000, archive_upload_ms=1000) as node,
        Admin(bootstrap_servers=node.address) as admin,
    ):
        admin.alter_configs({_TOPIC: {"local.retention.ms": "1"}})

        def is_evicted() -> bool:
            [usage] = admin.describe_topic_usage([_TOPIC], include_partitions=True).topics
            return usage.partitions[0].local_start_offset == line_count

        wait_until(is_evicted, "the deletion of the local segments", 1, SEALING_TIMEOUT_S)
        archive = admin.describe_topic_usage([_TOPIC]).topics[0].archive
    assert archive is not None
    gigabytes = facts.size_bytes / 1e9
    report.add("archiving, MB stored per GB", archive.size_bytes / 1e6 / gigabytes)
    report.add("archiving, MB uploaded per GB", proxy.uploaded_bytes / 1e6 / gigabytes)
    for method, count in sorted(proxy.requests.items()):
        report.add(f"archiving, {method} requests per GB", count / gigabytes)
    return facts, archive.size_bytes


def _search(
    facts: Facts, archived_bytes: int, repeat: int, servers: Servers, report: Report
) -> None:
    """A cold search is the first after a restart, so its time includes the start of the workers."""
    runs, proxy = defaultdict(list), servers.proxy

    def timed(address: str, name: str, question: Question) -> None:
        work = partial(ask, address, _TOPIC, question)
        runs[f"{name}, ms"].append(1000 * seconds_of(name, work, question.answer))

    for turn in range(repeat):
        for name, question in questions_about(facts, turn).items():
            if turn and name != TRACE_ID:  # The other searches have no goal.
                continue
            with servers.node() as node:
                proxy.requests.clear()
                proxy.downloaded_bytes = 0
                timed(node.address, f"{name}, cold", question)
                runs[f"{name}, cold, {_SHARE}"].append(
                    100 * proxy.downloaded_bytes / archived_bytes
                )
                runs[f"{name}, cold, GET requests"].append(proxy.requests["GET"])
                timed(node.address, f"{name}, warm", question)
                if name == TRACE_ID:  # It needs other parts of each index, and another row group.
                    timed(node.address, _OTHER_ID, questions_about(facts, turn + 1)[name])
    for name, values in runs.items():
        report.add(name, *values, at_most=_LIMITS.get(name))


def load(address: str, topic: str, line_count: int) -> Facts:
    """Write generated lines, and return their facts."""
    lines = Lines(line_count)
    send(address, topic, lines)
    return lines.facts


def _consumed_mb_per_s(address: str, wanted_bytes: int) -> float:
    begin_s = time.perf_counter()
    size_bytes = consumed_bytes(address, [_TOPIC], wanted_bytes)
    if size_bytes < wanted_bytes:
        raise BenchmarkError(f"the consumer read {size_bytes:,} bytes instead of {wanted_bytes:,}")
    return size_bytes / 1e6 / (time.perf_counter() - begin_s)
