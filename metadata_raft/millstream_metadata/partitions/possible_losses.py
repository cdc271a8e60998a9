"""Remembers the elections that may have lost acknowledged records, for the health check.

A partition's ``possible_loss`` is cleared by its next ISR change, usually within a second, so the
image lists these partitions separately. An entry ages whenever the controller stores the cluster's
time. Only the time during which the cluster runs counts, because such an election often follows a
long downtime.
"""

from collections.abc import Iterable, Mapping

from millstream_metadata.clock.timeline import UNRECORDED_MS
from millstream_metadata.delta import LossyElection

#: Longer than a weekend, so that an operator sees the warning.
LIFETIME_MS = 3 * 24 * 3_600_000

#: The age of the latest such election in milliseconds, by topic id and partition.
PossibleLosses = Mapping[tuple[bytes, int], int]


def with_elections(losses: PossibleLosses, elections: Iterable[LossyElection]) -> PossibleLosses:
    """Add the elections that may have lost records."""
    added = {
        (election.topic_id, election.partition): 0
        for election in elections
        if election.possible_loss
    }
    return {**losses, **added} if added else losses


def aged(losses: PossibleLosses, elapsed_ms: int) -> PossibleLosses:
    """Return the entries that remain after the cluster's steady time has advanced."""
    running_ms = min(max(elapsed_ms, 0), UNRECORDED_MS)
    return {
        partition: age_ms + running_ms
        for partition, age_ms in losses.items()
        if age_ms + running_ms < LIFETIME_MS
    }
