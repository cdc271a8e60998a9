"""Moves the topics and the running applications from one cluster to the other, in the order of the
guide, and compares the clusters."""

import re
import time
from collections import Counter
from collections.abc import Collection
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from tools.migration import content
from tools.migration.cluster import Cluster
from tools.migration.comparison import (
    Offsets,
    record_differences,
    setting_differences,
    translation,
)
from tools.migration.guide import Guide, Step
from tools.migration.traffic import ORDERS, OrderGroup, OrderProducer
from tools.migration.waiting import until

_HASH = "key.partitioner"


class Applications:
    """The applications, and the differences that have been found so far."""

    def __init__(self, folder: Path) -> None:
        self.differences: list[str] = []
        self._folder = folder
        self._producer = OrderProducer()
        # One group moves while the producer runs. The other moves after it has read everything.
        self._early = OrderGroup("billing", "classic")
        self._late = OrderGroup("shipping", "consumer")
        self._read_again: Counter[str] = Counter()

    def start(self, cluster: Cluster) -> None:
        for application in (self._producer, self._early, self._late):
            application.start(cluster)

    def close(self) -> None:
        with ExitStack() as stack:
            for application in (self._producer, self._early, self._late):
                stack.callback(application.stop)

    def move(self, guide: Guide, left_out: Collection[str]) -> dict[str, Any]:
        """Migrate, and return the figures. The target cannot have the settings in ``left_out``."""
        source, target, early, late = guide.source, guide.target, self._early, self._late
        # For each group, its last offsets in the source and its first offsets in the target.
        offsets: dict[str, tuple[Offsets, Offsets]] = {}
        with guide.mirror_maker(self._folder / f"mirrormaker-to-{target.name}.log"):
            guide.run(Step.COPY)
            content.change_topics(source)
            if "producers still write to" not in guide.attempt(Step.PRODUCERS).stdout:
                self.differences.append("caught_up.py --final did not notice the running producer")
            until(
                lambda: (
                    source.settings("logs.app")["retention.bytes"]
                    == target.settings("logs.app").get("retention.bytes")
                ),
                "a changed setting",
            )

            early.stop()
            guide.run(Step.CONSUMERS)
            until(
                lambda: target.committed(early.name).keys() >= source.committed(early.name).keys(),
                f"the offsets of {early.name} in {target.name}",
            )
            offsets[early.name] = source.committed(early.name), target.committed(early.name)
            early.start(target)
            self._wait_for_orders(early)

            self._producer.stop()
            stopped_s = time.monotonic()
            guide.run(Step.PRODUCERS)
            drain_s = time.monotonic() - stopped_s
            self._wait_for_orders(late)
            late.stop()
            for group in (late.name, content.UP_TO_DATE):
                _wait_for_no_lag(source, target, group)
        for group in (late.name, content.UP_TO_DATE, content.FAR_BEHIND):
            offsets[group] = source.committed(group), target.committed(group)
        guide.run(Step.SETTINGS)
        figures = self._compare(source, target, offsets, left_out)
        self._producer.start(target)
        late.start(target)
        guide.run(Step.CLEAN_UP)
        return {**figures, "drain_seconds": round(drain_s, 1)}

    def finish(self, cluster: Cluster) -> dict[str, Any]:
        """Stop the applications, check what they have sent and received, and return the figures."""
        sent = len(self._producer.acknowledged)
        until(lambda: len(self._producer.acknowledged) > sent, f"new orders in {cluster.name}")
        self._producer.stop()
        stored = Counter(one.value for log in cluster.read([ORDERS]).values() for one in log)
        acknowledged = Counter(self._producer.acknowledged)
        lost, duplicated = (acknowledged - stored).total(), (stored - acknowledged).total()
        if lost or duplicated:
            self.differences.append(f"{lost} orders are lost, and {duplicated} are duplicated")
        again = {}
        for group in (self._early, self._late):
            self._wait_for_orders(group)
            group.stop()
            again[group.name] = group.received.total() - len(group.received)
            if again[group.name] > self._read_again[group.name]:
                self.differences.append(
                    f"{group.name} received {again[group.name]} orders again, but its translated "
                    f"offsets explain only {self._read_again[group.name]}"
                )
        return {
            "acknowledged": acknowledged.total(),
            "lost": lost,
            "duplicated": duplicated,
            "received_again": again,
        }

    def _wait_for_orders(self, group: OrderGroup) -> None:
        """Wait until the group has received every order that is acknowledged now."""
        orders = list(self._producer.acknowledged)
        until(lambda: all(one in group.received for one in orders), f"{group.name} to catch up")

    def _compare(
        self,
        source: Cluster,
        target: Cluster,
        offsets: dict[str, tuple[Offsets, Offsets]],
        left_out: Collection[str],
    ) -> dict[str, Any]:
        topics = [name for name in source.topics() if re.fullmatch(content.TOPICS, name)]
        originals, copies = source.read(topics), target.read(topics)
        found = record_differences(originals, copies)
        groups = {}
        # Offsets can only be compared in equal logs.
        for group, (committed, translated) in ({} if found else offsets).items():
            result = translation(originals, copies, committed, translated)
            groups[group] = {"read_again": result.read_again, "untranslated": result.untranslated}
            self._read_again[group] += result.read_again
            found += (f"group {group}, {one}" for one in result.differences)
            if not committed or (result.untranslated and group != content.FAR_BEHIND):
                found.append(f"group {group} lacks offsets")

        settings = {name: source.settings(name) for name in topics}
        copied = {name: target.settings(name) for name in target.topics() if name in settings}
        # The orders come from librdkafka. Only Millstream stores the hash of a topic.
        hashes = {name: own.pop(_HASH, None) for name, own in copied.items()}
        if hashes[ORDERS] != (None if _HASH in left_out else "crc32"):
            found.append(f"{ORDERS}: {_HASH} is {hashes[ORDERS]} in the target")
        found += setting_differences(settings, copied, left_out)
        unknown = source.setting_names(ORDERS) - target.setting_names(ORDERS) - set(left_out)
        found += (f"the target does not have the setting {name}" for name in sorted(unknown))

        self.differences += (f"to {target.name}: {one}" for one in found)
        pairs = (
            pair
            for partition, log in originals.items()
            for pair in zip(log, copies.get(partition, ()), strict=False)
        )
        return {
            "topics": len(topics),
            "partitions": len(originals),
            "records": sum(map(len, originals.values())),
            "records_with_another_offset": sum(one.offset != copy.offset for one, copy in pairs),
            "settings": sum(map(len, copied.values())),
            "groups": groups,
        }


def _wait_for_no_lag(source: Cluster, target: Cluster, group: str) -> None:
    """Wait until a group that has read everything in the source has no lag in the target."""
    ends = target.end_offsets(source.committed(group))
    until(lambda: target.committed(group) == ends, f"the offsets of {group} in {target.name}")
