"""Fills the stores as weeks of operation would.

The node's clock moves in steps. After each step, the node receives the lines of that time, and
short timers make it seal, merge, upload, evict and delete. The days before the full traffic have
few lines, so the store has the files and the ages of an old server, but not its bytes.
"""

import shutil
import time
from collections.abc import Iterator
from itertools import pairwise, starmap
from pathlib import Path
from typing import NamedTuple

from msgspec import Struct, json

from millstream import Admin
from tests.cluster import scraping
from tests.cluster.request_cost.versions import BenchmarkError
from tests.waiting import wait_until
from tools.benchmarks.search.entries import agent_batches
from tools.benchmarks.search.nodes import SEALING_TIMEOUT_S
from tools.benchmarks.search.pushes import LOKI_PATH, PEER_LOKI_PATH, TENANT, Push, post_all
from tools.benchmarks.server.clock import DAY_MS, HOUR_MS, MINUTE_MS
from tools.benchmarks.server.facts import StoredFacts
from tools.benchmarks.server.features import PARSERS
from tools.benchmarks.server.servers import RETENTION_MS, Servers, running_servers
from tools.benchmarks.server.traffic import LineSource, Traffic, even_lines, in_nanos
from tools.figures import progress

_DESCRIPTION = "store.json"
_SHORT_TIMERS = {
    "log_seal_ms": 1500,
    "archive_upload_ms": 15_000,
    "archive_delete_delay_ms": 4000,
    "backup_interval_ms": 20_000,
    "log_retention_check_interval_ms": 2000,
}
# At 100 lines per second, a day of history has 1 MB.
_HISTORY_SHARE = 1 / 2160
# Two steps exceed a week, which is the longest time that one file covers.
_HISTORY_STEP_MS = 85 * HOUR_MS
_LAST_HISTORY_AGES_MS = (15 * HOUR_MS, 3 * HOUR_MS)
_LAST_HOUR_STEP_MS = 10 * MINUTE_MS
# The metrics of the backlogs are up to a second old.
_POLL_S = 1.5
_LAST_DELETIONS_S = 12


class AgedStore(Struct):
    """Describes the stores in a folder."""

    traffic: Traffic
    facts: StoredFacts
    has_peer: bool
    #: The time on the node's clock after its shutdown.
    stopped_ms: int


class _Step(NamedTuple):
    source: LineSource
    period_ms: range
    rate: float


def prepare_store(
    folder: Path, traffic: Traffic, peer_binary: str | None, kept: Path | None
) -> AgedStore:
    """Fill a folder, with a copy of ``kept`` if that has a store. Otherwise, ``kept`` receives a
    copy of the new store. Raises BenchmarkError."""
    if kept and kept.exists() and any(kept.iterdir()):
        store = _kept_store(kept, traffic, needs_peer=bool(peer_binary))
        shutil.copytree(kept, folder, dirs_exist_ok=True)
        return store
    store = _new_store(folder, traffic, peer_binary)
    if kept:
        shutil.copytree(folder, kept, dirs_exist_ok=True)
        (kept / _DESCRIPTION).write_bytes(json.encode(store))
    return store


def _kept_store(kept: Path, traffic: Traffic, *, needs_peer: bool) -> AgedStore:
    if not (kept / _DESCRIPTION).exists():
        raise BenchmarkError(f"KEEP: {kept} is neither empty nor a complete store")
    store = json.decode((kept / _DESCRIPTION).read_bytes(), type=AgedStore)
    if store.traffic != traffic:
        raise BenchmarkError(f"KEEP: {kept} was filled with other variables: {store.traffic}")
    if needs_peer and not store.has_peer:
        raise BenchmarkError(f"KEEP: {kept} was filled without VICTORIALOGS")
    return store


def _new_store(folder: Path, traffic: Traffic, peer_binary: str | None) -> AgedStore:
    facts = StoredFacts(end_ms=int(time.time()) * 1000)
    steps = list(_steps(traffic, facts.end_ms))
    begin_s = time.monotonic()
    with running_servers(folder, peer_binary, steps[0].period_ms.start, **_SHORT_TIMERS) as servers:
        node, peer, clock = servers
        with Admin(bootstrap_servers=node.address) as admin:
            admin.apply_parsers(PARSERS)
        for number, step in enumerate(steps, 1):
            progress(f"filling: step {number} of {len(steps)}, {time.monotonic() - begin_s:.0f} s")
            # The node is still sealing the previous step.
            pushes = _pushes(step, traffic, facts)
            if peer and step.period_ms.stop > facts.end_ms - RETENTION_MS:
                post_all(peer.address, PEER_LOKI_PATH, map(Push.without_tenant, pushes))
            _wait_for_backlog(servers, "seal")
            clock.set(step.period_ms.stop)
            servers.accept_clock()
            post_all(node.address, LOKI_PATH, pushes)
            time.sleep(_POLL_S)
        _wait_for_backlog(servers, "seal")
        _wait_for_backlog(servers, "archive")
        time.sleep(_LAST_DELETIONS_S)
    return AgedStore(traffic, facts, bool(peer), clock.now_ms())


def _steps(traffic: Traffic, end_ms: int) -> Iterator[_Step]:
    def between(times_ms: list[int], rate: float) -> Iterator[_Step]:
        source = traffic.source(range(times_ms[0], times_ms[-1]))
        return (_Step(source, range(*ends_ms), rate) for ends_ms in pairwise(times_ms))

    full_ms = end_ms - traffic.hours * HOUR_MS
    if traffic.days:
        last_ms = [full_ms - age_ms for age_ms in _LAST_HISTORY_AGES_MS]
        early_ms = range(full_ms - traffic.days * DAY_MS, last_ms[0], _HISTORY_STEP_MS)
        yield from between([*early_ms, *last_ms, full_ms], traffic.rate * _HISTORY_SHARE)
    hours_ms = range(full_ms, end_ms - HOUR_MS, HOUR_MS)
    last_hour_ms = range(end_ms - HOUR_MS, end_ms, _LAST_HOUR_STEP_MS)
    yield from between([*hours_ms, *last_hour_ms, end_ms], traffic.rate)


def _pushes(step: _Step, traffic: Traffic, facts: StoredFacts) -> list[Push]:
    """Return the requests of a step. Those of a topic are adjacent, because the short timer would
    otherwise cut each topic into many more files than the default does."""
    agents = traffic.agents
    entries = starmap(facts.counted, even_lines(*step))
    batches = agent_batches(
        entries, in_nanos(step.period_ms), agents.lines_per_request, agents.topic_of
    )
    return sorted(map(agents.encoded, batches), key=lambda push: push.headers.get(TENANT, ""))


def _wait_for_backlog(servers: Servers, kind: str) -> None:
    def is_empty() -> bool:
        return not any(scraping.values(servers.node.admin_port, f"millstream_{kind}_backlog_bytes"))

    wait_until(is_empty, f"an empty {kind} backlog", _POLL_S, SEALING_TIMEOUT_S)
