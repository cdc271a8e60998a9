"""``make faults``: injects scheduled faults into a real cluster behind proxies, and checks every
result that its clients received.

Variables:

- MINUTES and SEED: the duration of the faults, and the seed of their schedule. Starting, healing
  and checking come on top, and take as long as the cluster keeps making progress.
- FAULTS: the fault classes, such as ``F1,F4``. The default is all that work on this machine.
- RATE: records per second for each writer.
- TRANSACTIONS: ``0`` leaves out the clients that use transactions.
- ARCHIVE: ``0`` leaves out the archive, which needs the program ``minio``.
- BACKUPS: ``0`` leaves out backups, erasures and restores. So does a run whose fault classes only
  measure unavailability, such as ``F1-leader``.
- ALERTS: ``0`` leaves out the incidents, of which alert rules must notify and resolve every one,
  and the stuck consumer, which must cause exactly one alert. So does a run whose fault classes only
  measure unavailability.
- QUEUES: ``0`` leaves out the queue, whose workers are killed and frozen throughout. So does a run
  whose fault classes only measure unavailability.
- EDN: a file that receives the history of the topics with the strongest guarantees, in the format
  of ``jepsen.tests.kafka``.
- FOLDER: where to keep all files. By default, they are kept only if the run fails.
- FAULTS_TAMPER: ``lost`` or ``duplicated`` falsifies the records read, and ``missed-alert`` the
  notifications, so the run must fail.

Ctrl-C stops the faults, heals the cluster, runs the checks and prints the result. A run is void,
and fails, if it injected no fault, if less than a tenth of the offered records were acknowledged,
if its processors committed no output, if no incident was acknowledged, if no job was accepted, if
no record was sealed or left only in the archive, if no follower copied a sealed segment, if no
record with a schema was found, or if no pushes shared a batch.
"""

import os
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from tools.campaigns.faults.catalogue import CLASSES_ALONE, choose
from tools.campaigns.faults.disks import DisksForbidden, enter_own_namespace
from tools.campaigns.faults.runner import Campaign
from tools.campaigns.faults.schedule import Plan
from tools.campaigns.faults.verdict import Gaps, Verdict, void_reasons
from tools.campaigns.faults.world import FSYNC
from tools.figures import integer, print_result, progress

_WRITERS = 4


def main() -> int:
    """Return 0 if the checks found no anomaly, and the run was not void."""
    begin_s = time.monotonic()
    # A shell starts background jobs with SIGINT ignored, so install the handler explicitly.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    given = os.environ.get("FOLDER")
    folder = Path(given) if given else Path(tempfile.mkdtemp(prefix="millstream-faults-"))
    folder.mkdir(parents=True, exist_ok=True)
    try:
        enter_own_namespace(folder)
        disks = True
    except DisksForbidden as error:
        progress(f"cannot mount separate disks for the nodes: {error}")
        disks = False
    archive = os.environ.get("ARCHIVE") != "0" and shutil.which("minio") is not None
    wanted = [name.strip() for name in os.environ.get("FAULTS", "").split(",")]
    try:
        chosen, skipped = choose([name for name in wanted if name], disks=disks, archive=archive)
    except ValueError as error:
        progress(str(error))
        return 2
    minutes = float(os.environ.get("MINUTES") or 2)
    edn = os.environ.get("EDN")
    measures_only = set(chosen) <= set(CLASSES_ALONE)
    plan = Plan(
        seed=integer("SEED", 1),
        seconds=minutes * 60,
        classes=tuple(chosen),
        skipped=frozenset(skipped),
        rate=integer("RATE", 160),
        disks=disks,
        transactions=os.environ.get("TRANSACTIONS") != "0",
        archive=archive,
        backups=os.environ.get("BACKUPS") != "0" and not measures_only,
        alerts=os.environ.get("ALERTS") != "0" and not measures_only,
        queues=os.environ.get("QUEUES") != "0" and not measures_only,
        tamper=os.environ.get("FAULTS_TAMPER", ""),
        edn=Path(edn) if edn else None,
    )
    progress(f"seed {plan.seed}, {minutes:g} minutes of {', '.join(chosen)}, in {folder}")
    campaign = Campaign(folder.absolute(), plan, progress)
    verdict = campaign.run()
    result = _result(campaign, verdict, skipped)
    result["seconds"] = round(time.monotonic() - begin_s, 1)
    for text in [*verdict.shown, *verdict.problems]:
        progress(text)
    passed = not (verdict.anomalies or verdict.problems)
    print_result({"seed": plan.seed, "minutes": minutes, **result, "passed": passed})
    if passed and not given:
        shutil.rmtree(folder, ignore_errors=True)
    return 0 if passed else 1


def _result(campaign: Campaign, verdict: Verdict, skipped: dict[str, str]) -> dict[str, Any]:
    plan, world = campaign.plan, campaign.world
    per_second = verdict.acknowledged / max(verdict.seconds, 0.001)
    offered = plan.rate * _WRITERS
    injected = sum(campaign.injected.values())
    void = void_reasons(verdict.acknowledged, verdict.seconds, offered, injected)
    if plan.transactions and not verdict.transactions["processed_records"]:
        void.append("no record was processed in a transaction")
    if not (verdict.sealed_segments or verdict.archived_records):
        void.append("no segment was sealed")
    copies = campaign.copies.totals()
    if not copies["copied"]:
        void.append("no sealed segment was copied")
    if plan.archive and not verdict.evicted_records:
        void.append("no archived segment was evicted")
    if not world.counts[f"events-found-in-{FSYNC}"]:
        void.append("no record with a schema was found")
    if not world.counts["shared-batches"]:
        void.append("no pushes shared a batch")
    if verdict.alerts and not verdict.alerts["incidents"]:
        void.append("no incident was acknowledged")
    if verdict.queue and not verdict.queue["accepted"]:
        void.append("no job was accepted")
    verdict.problems += [f"void: {reason}" for reason in void]
    killed = verdict.gaps.pop("killed", Gaps())
    return {
        "acknowledged": verdict.acknowledged,
        "checked": verdict.checked,
        "unknown": verdict.unknown,
        "failed": verdict.failed,
        "transactions": dict(sorted(verdict.transactions.items())),
        "alerts": verdict.alerts,
        "queue": verdict.queue,
        "lost": verdict.lost,
        "lost_places": dict(verdict.lost_places),
        "unread": dict(verdict.unread),
        "duplicated": verdict.anomalies["duplicate"],
        "reordered": verdict.reordered,
        "anomalies": dict(verdict.anomalies),
        "page_cache_topics_retired": len(world.retired),
        "faults": dict(sorted(campaign.injected.items())),
        "faults_skipped": skipped,
        "not_possible": dict(campaign.impossible),
        "counts": dict(sorted(world.counts.items())),
        "ended_by_themselves": dict(world.ended_alone),
        # Unavailability after a leader's kill -9 with no other fault, and then after other faults.
        "unavailable_ms": killed.figures(),
        "unavailable_otherwise_ms": {
            kind: gaps.figures() for kind, gaps in sorted(verdict.gaps.items())
        },
        # The readers' lag. "at_end" must be 0.
        "realtime_lag_ms": verdict.lag_ms,
        "void": bool(void),
        "acknowledged_per_second": round(per_second, 1),
        "acknowledged_per_second_min": round(verdict.per_second_min, 1),
        "offered_per_second": offered,
        "settled_s": round(verdict.settled_s, 1),
        "replica_bytes_compared": verdict.bytes_compared,
        "sealed_segments_compared": verdict.sealed_segments,
        "sealed_copies": dict(copies),
        "archived_records_compared": verdict.archived_records,
        "evicted_records": verdict.evicted_records,
        "archive_requests": world.archive and world.archive.requests(world.nodes()),
        "client_errors": dict(verdict.errors.most_common(12)),
        "problems": verdict.problems,
    }


if __name__ == "__main__":
    sys.exit(main())
