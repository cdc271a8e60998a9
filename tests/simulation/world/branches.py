"""Counts how often the branches of each invariant were exercised.

Production code counts nothing for the simulator, so the branches are inferred from changes of the
image, the brokers' own counters and their recovery reports.
"""

from collections import Counter

from millstream_metadata.delta import Delta
from millstream_metadata.image import PartitionState
from millstream_server.node.broker_app import BrokerApp
from tests.simulation.world.nodes import BrokerMachine
from tests.simulation.world.world import World

# The branches of sealing, archiving and backups, by the name of the world's counter.
_COUNTED = {
    "shared_batches_read": "11: pushes shared a batch",
    "seals": "16: segments sealed",
    "seals_with_aborts": "16: aborted transaction sealed",
    "merges": "16: sealed segments merged",
    "sealed_trims": "16: sealed segment trimmed",
    "unseals": "16: segment unsealed",
    "fills": "16: batches rebuilt",
    "sealed_catch_ups": "16: follower caught up from sealed segments",
    "workers_killed": "16: worker killed",
    "archived_segments": "45: segment archived",
    "archived_aborts": "45: aborted transaction archived",
    "archived_merges": "45: archived segments replaced",
    "archived_trims": "45: archived segment trimmed",
    "manifests_with_pages": "45: manifest with pages",
    "archive_failed_puts": "45: upload failed",
    "archive_lost_responses": "45: response of the archive lost",
    "archive_slow_requests": "45: archive slow",
    "deposed_uploads": "46: deposed leader uploaded",
    "evictions": "47: segment evicted",
    "restarts_at_local_start": "47: follower skipped archived records",
    "archived_reads": "48: archived segment read",
    "archive_failed_gets": "48: download failed",
    "superseded_objects_deleted": "49: superseded object deleted",
    "abandoned_objects_deleted": "49: abandoned upload deleted",
    "archived_partitions_deleted": "49: tiered topic deleted",
    "archive_failed_deletes": "49: deletion failed",
    "points": "50: backup point committed",
    "points_sharing_archive": "50: backup shares archived segments",
    "points_with_trims": "51: trimmed records kept",
    "points_with_deleted_topics": "51: deleted topic kept",
    "erasures": "54: erasure completed",
    "mirrored_seals": "61: sealed segment mirrored",
    "mirrored_merges": "61: merged segment mirrored",
    "forged_copies": "61: leader's file has other records",
    "faults_in_mirrors": "61: fault during a mirror",
    "catch_up_copies": "62: sealed segment verified for a catch-up",
    "faults_in_catch_ups": "62: fault during a catch-up",
    "late_voters": "69: first election waited for a voter",
    "crashes_before_first_election": "69: voter crashed before the first election",
}
#: The branches that a campaign must reach at least once, prefixed by invariant number.
WANTED = (
    "1a: controller elected",
    "1a: late forward of a deposed controller",
    "1a: two believed to lead",
    "2: leader changed",
    "3: broker fenced",
    "3: broker registered again",
    "3: broker asked to stop",
    "4: in-sync set grew",
    "4: in-sync set shrank",
    "5: partition without a leader",
    "6: eligible leader kept",
    "6: eligible leaders forgotten",
    "6: damage told",
    "7: last known eligible leader kept",
    "7: logs compared",
    "7: recovering leader elected",
    "7: recovery over",
    "7: recovery of a clean stop",
    "11: NOT_LEADER",
    "11: NOT_ENOUGH_REPLICAS",
    "11: NOT_ENOUGH_REPLICAS_AFTER_APPEND",
    "13: FENCED_LEADER_EPOCH",
    "13: UNKNOWN_LEADER_EPOCH",
    "14: log cut to agree with its leader",
    "18: OFFSET_NOT_AVAILABLE",
    "21: OUT_OF_ORDER_SEQUENCE",
    "22: producer compared with its log",
    "32: directory offline",
    "32: STORAGE_ERROR",
    "33: DISK_FULL",
    "34: recovery cut a torn tail",
    "34: recovery found corruption",
    "34: recovery of an unclean stop",
    "37: empty directory",
    "61: result copied",
    "61: result rejected",
    "61: result late",
    *_COUNTED.values(),
)


class Branches:
    """The branch counts of one world."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._counts: Counter[str] = Counter()
        self._apps: list[BrokerApp] = []
        self._newest = 0
        world.broker_observers.append(self._observe)

    def note(self, branch: str, times: int) -> None:
        """Count occurrences of a branch."""
        self._counts[branch] += times

    def _observe(self, machine: BrokerMachine) -> None:
        self._apps.append(machine.app)
        recovery = machine.app.directory.recovery
        if not machine.app.directory.previous_node_epoch:
            self.note("37: empty directory", 1)
        elif machine.app.directory.clean_shutdown:
            self.note("7: recovery of a clean stop", 1)
        else:
            self.note("34: recovery of an unclean stop", 1)
        if recovery.truncated_bytes:
            self.note("34: recovery cut a torn tail", 1)
        if recovery.damaged_logs:
            self.note("34: recovery found corruption", recovery.damaged_logs)
        machine.view.subscribe(self._image_stepped)

    def _image_stepped(self, delta: Delta) -> None:
        if delta.image.version <= self._newest:
            return
        self._newest = delta.image.version
        before, after = delta.previous, delta.image
        if delta.controller_changed:
            self.note("1a: controller elected", 1)
        for node_id, node in after.nodes.items():
            old = before.nodes.get(node_id)
            if old is None or old is node:
                continue
            if node.fenced and not old.fenced:
                self.note("3: broker fenced", 1)
            if node.epoch != old.epoch:
                self.note("3: broker registered again", 1)
            if node.shutting_down and not old.shutting_down:
                self.note("3: broker asked to stop", 1)
        for topic_id in delta.changed_topic_ids:
            old_topic = before.topics.get(topic_id)
            if old_topic is None:
                continue
            new_topic = after.topics[topic_id]
            for was, now in zip(old_topic.partitions, new_topic.partitions, strict=False):
                if was is not now:
                    self._partition_stepped(was, now)

    def _partition_stepped(self, before: PartitionState, after: PartitionState) -> None:
        steps = {
            "2: leader changed": before.leader_id != after.leader_id,
            "4: in-sync set grew": bool(set(after.isr) - set(before.isr)),
            "4: in-sync set shrank": bool(set(before.isr) - set(after.isr)),
            "5: partition without a leader": after.leader_id is None,
            "6: eligible leader kept": bool(set(after.elr) - set(before.elr)),
            "6: eligible leaders forgotten": bool(before.elr and not after.elr),
            "6: damage told": bool(set(after.damaged) - set(before.damaged)),
            "7: logs compared": len(before.last_known_elr) > 1 and after.leader_id is not None,
            "7: last known eligible leader kept": bool(
                set(after.last_known_elr) - set(before.last_known_elr)
            ),
            "7: recovering leader elected": after.recovering and not before.recovering,
            "7: recovery over": before.recovering and not after.recovering,
            "4: replicas reassigned": before.replicas != after.replicas,
        }
        self._counts.update(name for name, seen in steps.items() if seen)

    def counts(self) -> dict[str, int]:
        """Return the count of every branch that was reached."""
        counts = Counter(self._counts)
        counts["22: producer compared with its log"] = counts.pop("producers_compared", 0)
        for app in self._apps:
            for (api, reason), times in app.counters.errors.items():
                rule = _RULES.get(reason, "39")
                counts[f"{rule}: {reason}" if rule != "39" else f"39: {api} {reason}"] += times
            for result, times in app.counters.sealed_copies.items():
                counts[f"61: result {result}"] += times
            if app.directory.offline_reason is not None:
                counts["32: directory offline"] += 1
        for name, branch in _COUNTED.items():
            counts[branch] = self._world.counts.get(name, 0)
        quorum = self._world.quorum.counts
        counts["1a: late forward of a deposed controller"] += quorum.get("late_forwards", 0)
        counts["1a: two believed to lead"] += quorum.get("two_leaders", 0)
        return {name: times for name, times in counts.items() if times}


_RULES = {
    "NOT_LEADER": "11",
    "NOT_ENOUGH_REPLICAS": "11",
    "NOT_ENOUGH_REPLICAS_AFTER_APPEND": "11",
    "FENCED_LEADER_EPOCH": "13",
    "UNKNOWN_LEADER_EPOCH": "13",
    "OFFSET_NOT_AVAILABLE": "18",
    "DUPLICATE_SEQUENCE": "21",
    "OUT_OF_ORDER_SEQUENCE": "21",
    "UNKNOWN_PRODUCER": "21",
    "INVALID_PRODUCER_EPOCH": "21",
    "DISK_FULL": "33",
    "STORAGE_ERROR": "32",
    "LOG_DAMAGED": "34",
}
