"""Seals a log without a broker or a worker process."""

from collections.abc import Callable

from millstream_server.sealing.worker.run import run_job
from millstream_server.storage.log.log import Log
from millstream_server.storage.log.log_sealer import SealPlan
from millstream_server.storage.model.seal_plan import RewriteKind, SealPolicy

AT_ONCE = SealPolicy(quiet_ms=0)


def run_plan(log: Log, plan: SealPlan, between: Callable[[], object] = lambda: None) -> bool:
    """Run one rewrite as the broker does, and return True if its result was swapped in.
    ``between`` is called before the job, after the job, and before the swap."""
    rewrite = log.sealer.begin(plan)
    try:
        between()
        result = run_job(rewrite.job, log.directory.files)
        between()
        replacement = log.sealer.finish(rewrite, result)
        between()
        return log.replace_segments(replacement)
    finally:
        log.sealer.discard(rewrite.temporary_paths)


def seal(
    log: Log,
    policy: SealPolicy = AT_ONCE,
    *,
    now_ms: int = 10_000,
    high_watermark: int | None = None,
    roll: bool = True,
) -> list[RewriteKind]:
    """Roll the active segment, run every rewrite that is due, and return their kinds."""
    if roll:
        log.sealer.roll()
    end = log.stable_offset(log.written_end_offset if high_watermark is None else high_watermark)
    kinds = []
    while (plan := log.sealer.plan(policy, now_ms, end)) is not None:
        assert run_plan(log, plan)
        kinds.append(plan.kind)
    return kinds
