"""Faults of the simulated archive. ``faults.py`` calls the method that a fault's kind names."""

import contextvars
from collections.abc import Callable, Sequence
from dataclasses import replace

from millstream_metadata.image import Image
from tests.fakes.memory_store import Faults
from tests.simulation.world.administration import Operator
from tests.simulation.world.plan import Fault, TopicPlan
from tests.simulation.world.world import World

_MANIFEST = ".head.json"
# Parts of the keys that a leader writes for one commit, in order. ``Fault.second`` selects one.
_STAGES = (".parquet", _MANIFEST, "/topics/")
_UNRELIABLE = Faults(delay_ms=(1, 30))


class ArchiveFaults:
    """Each method injects a fault, returns its description, and undoes it after its duration.
    ``strike`` injects a fault of another kind."""

    def __init__(
        self,
        world: World,
        topics: Sequence[TopicPlan],
        operator: Operator,
        strike: Callable[[Fault], None],
    ) -> None:
        self._world = world
        self._archive = world.archive
        self._topics = topics
        self._operator = operator
        self._strike = strike

    def archive_down(self, fault: Fault) -> str:
        """Every request fails."""
        return self._disturb(fault, replace(_UNRELIABLE, down=True), "is down")

    def archive_slow(self, fault: Fault) -> str:
        """Requests take longer, and some run into their deadline."""
        faults = Faults(delay_ms=(20, 50 + int(fault.amount * 1_000)), hang=0.05)
        return self._disturb(fault, faults, "is slow")

    def archive_fails(self, fault: Fault) -> str:
        """Some requests fail, and deletions fail in part. With a stage, the downloads of all keys
        that contain it fail instead."""
        if fault.stage:
            self._archive.failing_keys["get", fault.stage] = self._world.loop.now + fault.lasts_s
            return f"the downloads of {fault.stage} fail for {fault.lasts_s:.2f} s"
        faults = replace(_UNRELIABLE, fail=0.05 + fault.amount / 4)
        return self._disturb(fault, faults, "fails requests")

    def archive_refuses_manifests(self, fault: Fault) -> str:
        """Segments are uploaded, but every commit fails."""
        self._archive.failing_keys["put", _MANIFEST] = self._world.loop.now + fault.lasts_s
        return f"the uploads of manifests fail for {fault.lasts_s:.2f} s"

    def archive_loses_responses(self, fault: Fault) -> str:
        """Some requests fail although they have taken effect, or will do so later."""
        share = 0.03 + fault.amount / 8
        faults = replace(_UNRELIABLE, lose_response=share, late=share, late_ms=3_000)
        return self._disturb(fault, faults, "loses responses")

    def _disturb(self, fault: Fault, faults: Faults, what: str) -> str:
        hosts = [machine.host for machine in self._world.brokers]
        hosts = [hosts[fault.first % len(hosts)]] if fault.second % 2 else hosts
        for host in hosts:
            self._apply(host, faults, fault.lasts_s)
        return f"the archive {what} for {', '.join(hosts)} for {fault.lasts_s:.2f} s"

    def _apply(self, host: str, faults: Faults, lasts_s: float) -> None:
        active = self._archive.faults[host]
        active.append(faults)
        self._world.loop.call_in(lasts_s, active.remove, faults)

    def depose_uploader(self, fault: Fault) -> str:
        """A leader is cut off from the metadata nodes, and slowly continues its upload."""

        def depose(host: str) -> None:
            number = [machine.host for machine in self._world.brokers].index(host)
            self._apply(host, Faults(delay_ms=(500, 1_500)), fault.lasts_s)
            self._strike(replace(fault, kind="isolate", first=number, amount=1.0))

        return self._during_upload(fault, depose, "is deposed")

    def move_uploader(self, fault: Fault) -> str:
        """The leadership moves while the leader commits an upload."""
        moving = replace(fault, kind="move_leader")
        return self._during_upload(fault, lambda _: self._strike(moving), "hands over")

    def pause_uploader(self, fault: Fault) -> str:
        """A leader is paused during an upload, and may wake up after its successor's commits."""
        return self._during_upload(fault, self._hit(fault, "pause"), "is paused")

    def kill_uploader(self, fault: Fault) -> str:
        """A leader is killed during an upload."""
        return self._during_upload(fault, self._hit(fault, "kill"), "is killed")

    def _hit(self, fault: Fault, kind: str) -> Callable[[str], None]:
        def hit(host: str) -> None:
            running = [machine.host for machine in self._world.brokers if machine.running]
            if host in running:
                self._strike(replace(fault, kind=kind, first=running.index(host)))

        return hit

    def _during_upload(self, fault: Fault, action: Callable[[str], None], what: str) -> str:
        def begin(host: str) -> None:
            self._world.loop.call_in(0, action, host, context=contextvars.Context())

        stage = fault.stage or _STAGES[fault.second % len(_STAGES)]
        self._archive.before_put.append((stage, begin))
        return f"the next leader that writes {stage} {what}"

    def tiered_topic_churn(self, fault: Fault) -> str:
        """A topic is deleted after its first uploads."""
        if self._world.secrets.topics:
            self._world.secrets.topics.add("brief")
        self._operator.use_briefly(replace(self._topics[0], name="brief"), fault.lasts_s)
        return f"a tiered topic is created, and deleted after {fault.lasts_s:.2f} s"

    def pause_uploads(self, fault: Fault) -> str:
        """The operator pauses the uploads of a topic."""
        topic, setting = self._topics[0], "remote.log.copy.disable"
        self._operator.alter_briefly(topic, {setting: "true"}, {setting: "false"}, fault.lasts_s)
        return f"the uploads of {topic.name} are paused for {fault.lasts_s:.2f} s"

    def disable_tiering(self, fault: Fault) -> str:
        """The operator gives up the archived records of a topic, and later tiers it again."""
        topic, setting = self._topics[0], "remote.storage.enable"

        def excuse(_: Image, image: Image) -> None:
            state, deleted = image.topic(topic.name), self._operator.deleted_below
            for number in range(topic.partitions if state.configs[setting] == "false" else 0):
                if pointer := image.archive.pointer(state.topic_id, number):
                    place = topic.name, number
                    deleted[place] = max(pointer.end_offset, deleted.get(place, 0))

        self._world.decisions.observers.append(excuse)
        disabled = {setting: "false", "remote.log.delete.on.disable": "true"}
        self._operator.alter_briefly(topic, disabled, {setting: "true"}, fault.lasts_s)
        return f"{topic.name} is not tiered for {fault.lasts_s:.2f} s"

    def heal(self) -> None:
        """Undo all faults."""
        self._archive.faults.clear()
        self._archive.before_put.clear()
        self._archive.failing_keys.clear()
