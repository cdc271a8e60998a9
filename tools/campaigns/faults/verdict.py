"""Evaluates a fault campaign: its anomalies, unavailability and throughput, and whether it is
void."""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from tests.checker.clients.notes import Key, read_notes
from tests.checker.edn import export
from tests.checker.history import History, Outcome, Send
from tests.checker.judge import Expectations, judge, lost_places
from tests.checker.lag import Lag, realtime_lags
from tests.checker.replicas import ReplicaFiles, compare
from tests.checker.stored_logs import Entry
from tests.checker.versions import Anomaly
from tools.campaigns.faults.alerts.incidents import (
    incident_anomalies,
    incident_counts,
    notification_delays_ms,
    without_a_firing,
)
from tools.campaigns.faults.alerts.workload import Alerts
from tools.campaigns.faults.archive_checks import archived_entries
from tools.campaigns.faults.backups.leaks import SEALED
from tools.campaigns.faults.backups.workload import Backups
from tools.campaigns.faults.pushes import Pushes
from tools.campaigns.faults.queues.workload import Queue
from tools.campaigns.faults.schedule import Plan
from tools.campaigns.faults.schemas import Registrations
from tools.campaigns.faults.unread import UNEXPLAINED, Excuses, explain_unread
from tools.campaigns.faults.world import (
    ARCHIVE_READER,
    FSYNC,
    FSYNC_TOPICS,
    LEADER_ONLY,
    RETIRED_READER,
    LeaderLoss,
    World,
)

_LOST = ("lost-write", "unseen")
_REORDERED = (
    "nonmonotonic-send",
    "int-nonmonotonic-send",
    "realtime-order",
    "nonmonotonic-poll",
    "int-nonmonotonic-poll",
)
_ENDINGS = {
    Outcome.OK: "committed",
    Outcome.FAIL: "aborted",
    Outcome.INFO: "unknown",
    Outcome.OPEN: "unknown",
}
_SHOWN = 20
_MISSED_ALERT = "missed-alert"
# The minimum share of the offered records that must be acknowledged over the whole run.
_HELD_MIN = 0.1


@dataclass
class Verdict:
    """The figures of the result line."""

    seconds: float
    acknowledged: int = 0
    checked: int = 0
    unknown: int = 0
    failed: int = 0
    # By outcome. The figures above do not include their records.
    transactions: Counter[str] = field(default_factory=Counter)
    anomalies: Counter[str] = field(default_factory=Counter)
    shown: list[str] = field(default_factory=list)
    # Reasons besides anomalies for which the run failed.
    problems: list[str] = field(default_factory=list)
    # By what happened to the leader, such as "killed" or "isolated". The suffix "among others"
    # means that other faults were active too.
    gaps: dict[str, "Gaps"] = field(default_factory=dict)
    lag_ms: dict[str, float] = field(default_factory=dict)
    lost_places: Counter[str] = field(default_factory=Counter)
    # The acknowledged records that no reader received, by their explanation.
    unread: Counter[str] = field(default_factory=Counter)
    per_second_min: float = 0.0
    bytes_compared: int = 0
    sealed_segments: int = 0
    archived_records: int = 0
    # The sum over all replicas.
    evicted_records: int = 0
    errors: Counter[str] = field(default_factory=Counter)
    settled_s: float = 0.0
    # The figures of incidents and their notifications. None: the run had no alerts.
    alerts: dict[str, Any] | None = None
    # The figures of the queue's jobs. None: the run had no queue.
    queue: dict[str, int] | None = None

    @property
    def lost(self) -> int:
        """The number of acknowledged records that are missing."""
        return sum(self.anomalies[name] for name in _LOST)

    @property
    def reordered(self) -> int:
        """The number of ordering anomalies that writers or readers saw."""
        return sum(self.anomalies[name] for name in _REORDERED)


def reach_verdict(
    world: World,
    plan: Plan,
    backups: Backups | None,
    alerts: Alerts | None,
    queue: Queue | None,
    schemas: Registrations,
    pushes: Pushes,
    *,
    seconds: float,
    healed_s: float,
) -> Verdict:
    """Check the notes of all clients and the files of the stopped brokers. The faults lasted for
    ``seconds``, and the cluster had recovered at the monotonic time ``healed_s``."""
    reading = read_notes(world.fleet.notes, world.retired)
    if plan.tamper and plan.tamper != _MISSED_ALERT:
        tamper(reading.history, plan.tamper)
    if plan.edn is not None:
        with open(plan.edn, "w", encoding="ascii") as file:
            # Export only the fsync topics. An external checker would report the losses that weaker
            # guarantees allow.
            lines = export(reading.history, lambda key: key[0] in FSYNC_TOPICS)  # type: ignore[index]
            file.writelines(f"{line}\n" for line in lines)
    verdict = Verdict(seconds, errors=reading.errors)
    _count(verdict, reading.history)
    excuse = Excuses(world.ids.keys() | world.recreations_read, world.retired, world.failures)
    anomalies = judge(reading.history, Expectations(excused=excuse, visible=_is_replicated))
    anomalies = [anomaly for anomaly in anomalies if not _is_cut_off(anomaly, world)]
    for anomaly in anomalies:
        _take(verdict, anomaly)
    _explain_unread(verdict, world, reading.history, excuse)
    _take_named(verdict, schemas.anomalies())
    _take_named(verdict, pushes.anomalies())
    world.counts["shared-batches"] = pushes.shared_batch_count()
    if backups:
        _take_named(verdict, backups.anomalies(reading.history, schemas))
    if alerts:
        _check_alerts(verdict, alerts, plan)
    if queue:
        jobs = queue.verdict()
        _take_named(verdict, [*jobs.anomalies(), *jobs.lost_jobs()])
        verdict.queue = jobs.counts()
    verdict.lost_places = lost_places(reading.history, anomalies)
    lags = realtime_lags(reading.history, lambda send: _is_replicated(send) and not excuse(send))
    # These readers start late and from the beginning, so their lag is meaningless.
    lags = [lag for lag in lags if not str(lag.process).startswith(("final", ARCHIVE_READER))]
    verdict.lag_ms = summarize_lags(lags, healed_s)
    _compare_replicas(verdict, world, reading.history)
    _measure_gaps(verdict, world, reading.history)
    return verdict


def _count(verdict: Verdict, history: History) -> None:
    verdict.transactions.update(_ENDINGS[one.outcome] for one in history.transactions if one.sends)
    verdict.transactions["processed_records"] = sum(
        len(one.sends) for one in history.transactions if one.reads and one.outcome is Outcome.OK
    )
    sends = [send for send in history.sends if not send.transactional]
    outcomes = Counter(send.outcome for send in sends)
    verdict.acknowledged = outcomes[Outcome.OK]
    verdict.checked = sum(
        send.outcome is Outcome.OK and send.key[0] != LEADER_ONLY  # type: ignore[index]
        for send in sends
    )
    verdict.unknown = outcomes[Outcome.INFO] + outcomes[Outcome.OPEN]
    verdict.failed = outcomes[Outcome.FAIL]


def _is_replicated(send: Send) -> bool:
    return send.durability.startswith("REPLICATED")


def _is_cut_off(anomaly: Anomaly, world: World) -> bool:
    """Return True for the last records of a retired topic, which ``_explain_unread`` checks."""
    topic = anomaly.key[0] if isinstance(anomaly.key, tuple) else None
    return topic in world.retired and anomaly.name == "unseen"


def _explain_unread(verdict: Verdict, world: World, history: History, excuses: Excuses) -> None:
    later = read_notes(path for path in world.fleet.notes if path.name.startswith(RETIRED_READER))
    verdict.unread = explain_unread(history, later.history, excuses)
    if count := verdict.unread[UNEXPLAINED]:
        verdict.problems.append(f"nothing explains {count} acknowledged records that were not read")


def _take(verdict: Verdict, anomaly: Anomaly) -> None:
    verdict.anomalies[anomaly.name] += 1
    if len(verdict.shown) < _SHOWN:
        verdict.shown.append(str(anomaly)[:400])


def _take_named(verdict: Verdict, anomalies: Iterable[tuple[str, str]]) -> None:
    for name, text in anomalies:
        verdict.anomalies[name] += 1
        if verdict.anomalies[name] <= _SHOWN:
            verdict.shown.append(f"{name}: {text}")


def _check_alerts(verdict: Verdict, alerts: Alerts, plan: Plan) -> None:
    incidents, notices = alerts.incidents, alerts.notices
    if plan.tamper == _MISSED_ALERT:
        notices = without_a_firing(incidents, notices)
    _take_named(verdict, [*incident_anomalies(incidents, notices), *alerts.consumers.anomalies()])
    verdict.alerts = {
        **incident_counts(incidents, notices),
        **alerts.receiver_counts(),
        "notified_after_ms": summary(notification_delays_ms(incidents, notices)),
    }


def _check_archive(verdict: Verdict, world: World, history: History) -> dict[Key, list[Entry]]:
    try:
        return archived_entries(world, history)
    except ValueError as error:
        verdict.anomalies["archive-differs"] += 1
        verdict.shown.append(f"archive-differs: {error}")
        return {}


def _compare_replicas(verdict: Verdict, world: World, history: History) -> None:
    ends: dict[Key, int] = defaultdict(int)
    for send in history.sends:
        if send.outcome is Outcome.OK and send.offset is not None:
            key: Key = send.key  # type: ignore[assignment]
            ends[key] = max(ends[key], send.offset + 1)
    folders = world.data_folders()
    archived = _check_archive(verdict, world, history) if world.archive else {}
    erased_topics = {SEALED: 1} if SEALED in world.ids else {}
    for topic, count in (world.topics | erased_topics).items():
        for number in range(count):
            # Only the fsync topics guarantee that every acknowledged record survives.
            end = ends[topic, number] if topic in FSYNC_TOPICS else 0
            entries = archived.get((topic, number), ())
            compared, problems = compare(folders, world.ids[topic], number, end, entries)
            verdict.archived_records += len(entries)
            verdict.bytes_compared += compared
            for folder in folders.values():
                files = ReplicaFiles(folder, world.ids[topic], number)
                verdict.sealed_segments += files.sealed_count
                verdict.evicted_records += files.start_offset
            for text in problems:
                verdict.anomalies["replicas-differ"] += 1
                verdict.shown.append(f"replicas-differ in {topic}/{number}: {text}")
    if not verdict.bytes_compared:
        verdict.problems.append("no bytes of replicas were compared")


def _measure_gaps(verdict: Verdict, world: World, history: History) -> None:
    by_key: dict[Key, list[tuple[float, float]]] = defaultdict(list)
    completed: Counter[int] = Counter()
    for send in history.sends:
        if send.outcome is Outcome.OK and not send.transactional:
            by_key[send.key].append(  # type: ignore[index]
                (send.invoked_at, send.completed_at)
            )
            completed[int(send.completed_at)] += 1
    verdict.gaps = gaps(world.leader_losses, by_key)
    seconds = sorted(completed)
    if seconds:
        window = min(30, max(1, int(verdict.seconds)))
        starts = range(seconds[0], max(seconds[0] + 1, seconds[-1] - window), 5)
        rates = [sum(completed[start + n] for n in range(window)) / window for start in starts]
        verdict.per_second_min = min(rates, default=0.0)


@dataclass
class Gaps:
    """How long partitions were unavailable for writes after one kind of leader loss."""

    # The number of kills or isolations. Each may have affected several partitions.
    losses: int = 0
    milliseconds: list[float] = field(default_factory=list)
    # The gaps measured from the restart, for losses that left no node to fail over to.
    since_restart: list[float] = field(default_factory=list)
    # The number of partitions that never acknowledged a later send.
    never: int = 0

    def figures(self) -> dict[str, Any]:
        """Return the figures for the result line."""
        figures = {"kills": self.losses, "never": self.never, **summary(self.milliseconds)}
        if self.since_restart:
            figures["since_restart"] = summary(self.since_restart)
        return figures


def gaps(
    losses: Iterable[LeaderLoss], sends: Mapping[Key, Sequence[tuple[float, float]]]
) -> dict[str, Gaps]:
    """Return, by kind of loss, the times from the loss of a leader to the first acknowledgement of
    a send that began after it. ``sends`` holds (began, acknowledged) pairs in seconds, sorted."""
    found: dict[str, Gaps] = defaultdict(Gaps)
    for loss in losses:
        keys = [key for key in loss.keys if key[0] == FSYNC]
        if not keys:
            continue
        gap = found[loss.kind if loss.alone else f"{loss.kind} among others"]
        gap.losses += 1
        at_s = loss.at_ns / 1e9
        for key in keys:
            began = bisect_left(sends.get(key, ()), (at_s, 0.0))
            after = [done for _, done in sends.get(key, ())[began:][:5_000]]
            if after:
                gap.milliseconds.append((min(after) - at_s) * 1000)
                if loss.restarted_ns is not None:
                    gap.since_restart.append((min(after) - loss.restarted_ns / 1e9) * 1000)
            else:
                gap.never += 1
    return found


def summarize_lags(lags: Iterable[Lag], healed_s: float) -> dict[str, float]:
    """Return the readers' maximum lag in milliseconds: over the whole run, after all faults were
    healed, and when the readers exited."""
    lags = list(lags)
    kinds = {
        "max": [lag.seconds for lag in lags],
        "after_heal_max": [lag.seconds for lag in lags if lag.at >= healed_s],
        "at_end": [lag.seconds for lag in lags if lag.at_end],
    }
    return {kind: round(max(values, default=0.0) * 1000, 1) for kind, values in kinds.items()}


def void_reasons(acknowledged: int, seconds: float, offered: float, injected: int) -> list[str]:
    """Return the reasons why a run proves nothing: it had no faults, or the cluster was almost
    idle. ``offered`` is in records per second."""
    reasons = [] if injected else ["no fault was injected"]
    held = acknowledged / max(seconds, 0.001)
    if held < _HELD_MIN * offered:
        reasons.append(f"only {held:.0f} of {offered:.0f} records per second were acknowledged")
    return reasons


def tamper(history: History, kind: str) -> None:
    """Falsify the history to test the checker. "lost" removes an acknowledged record from all
    reads, and "duplicated" makes it appear twice. Raises ValueError for any other kind."""
    send = next(
        send
        for send in history.sends
        if send.outcome is Outcome.OK and send.offset is not None and send.key == (FSYNC, 0)
    )
    if kind not in ("lost", "duplicated"):
        raise ValueError(f"no such tampering: {kind}")
    polls = [poll for poll in history.polls if send.key in poll.reads]
    if kind == "lost":
        for poll in polls:
            kept = [one for one in poll.reads[send.key] if one[1] != send.value]
            poll.reads[send.key] = kept  # type: ignore[index]
        return
    last = polls[-1]
    reads = list(last.reads[send.key])
    last.reads[send.key] = [*reads, (reads[-1][0] + 1, send.value)]  # type: ignore[index]


def summary(values: list[float]) -> dict[str, Any]:
    """Count, p50, p99 and maximum, rounded."""
    ordered = sorted(values)
    if not ordered:
        return {"count": 0}
    return {
        "count": len(ordered),
        "p50": round(ordered[len(ordered) // 2]),
        "p99": round(ordered[min(len(ordered) - 1, int(len(ordered) * 0.99))]),
        "max": round(ordered[-1]),
    }
