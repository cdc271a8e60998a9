"""Backs up a day's logs, destroys the node, and searches a restored node."""

import shutil
import time
from collections import defaultdict
from functools import partial

from tools.benchmarks.archive.commands import millstream
from tools.benchmarks.archive.reads import load
from tools.benchmarks.archive.servers import Servers, create_topic, in_own_process
from tools.benchmarks.report import Report
from tools.benchmarks.search.lines import count_in
from tools.benchmarks.search.nodes import wait_for_sealing
from tools.benchmarks.search.questions import TRACE_ID, ask, questions_about
from tools.benchmarks.search.timing import seconds_of
from tools.figures import progress

_TOPIC, _QUIET = "logs", "logs.quiet"
_FIRST_SEARCH = f"restore, until a search of all lines has found {TRACE_ID}, s"
_FIRST_SEARCH_S_MAX = 30


def measure_restore(megabytes: int, repeat: int, servers: Servers, report: Report) -> None:
    """Add the cost of a backup, and the times of a restore. Raises WrongHitsError."""
    proxy, runs = servers.proxy, defaultdict[str, list[float]](list)
    with servers.node() as node:
        create_topic(node.address, _TOPIC, {"remote.storage.enable": "true"})
        progress(f"writing {megabytes:,} MB of lines")
        facts = in_own_process(load, node.address, _TOPIC, count_in(megabytes))
        wait_for_sealing(node.folder / "data", node.admin_port)
        millstream("backup", "-b", node.address)
        uploaded_mb = proxy.uploaded_bytes / 1e6
        report.add("archive and backup, MB uploaded per GB", uploaded_mb / (facts.size_bytes / 1e9))
        proxy.requests.clear()
        millstream("backup", "-b", node.address)
        report.add("requests of a round without new records", sum(proxy.requests.values()))
        create_topic(node.address, _QUIET, {"remote.storage.enable": "true"})
        for _ in range(repeat):
            in_own_process(load, node.address, _QUIET, 1000)
            proxy.requests.clear()
            millstream("backup", "-b", node.address)
            runs["requests of a round with a changed partition"].append(proxy.requests.total())
    # Without a backup of its own, each restored node leaves the original's as the only choice.
    settings = {"restore.from": servers.bucket.settings["archive.url"], "backup.interval.ms": 0}
    for turn in range(repeat):
        shutil.rmtree(servers.folder)
        question, begin_s = questions_about(facts, turn)[TRACE_ID], time.perf_counter()
        with servers.node(**settings) as node:
            runs["restore, until the node is ready, s"].append(time.perf_counter() - begin_s)
            seconds_of(TRACE_ID, partial(ask, node.address, _TOPIC, question), question.answer)
            runs[_FIRST_SEARCH].append(time.perf_counter() - begin_s)
    for name, values in runs.items():
        report.add(name, *values, at_most=_FIRST_SEARCH_S_MAX if name == _FIRST_SEARCH else None)
