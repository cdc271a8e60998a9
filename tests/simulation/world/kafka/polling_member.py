"""A member with ``group.protocol=consumer`` (KIP-848), which polls for its assignment."""

from typing import Any

from kio.schema.errors import ErrorCode

from tests.simulation.world.kafka.member import KafkaMember, Membership
from tests.simulation.world.process import Process

_JOIN, _LEAVE, _LEAVE_TEMPORARILY = 0, -1, -2
_REBALANCE_TIMEOUT_S = 5
_FENCED = (ErrorCode.fenced_member_epoch, ErrorCode.unknown_member_id, ErrorCode.fenced_instance_id)


class PollingMember(KafkaMember):
    """Sends a heartbeat before each poll, and reports in it which partitions it uses."""

    # The last membership of this epoch with a processed partition that the member then released.
    _before_release: Membership | None = None

    async def run(self, process: Process) -> None:
        """See ``MemberProgram``."""
        while not all(place in self.client.leaders for place in self.places):
            await self.client.refresh()  # assignments name topics by their ids
        while not self.leaving:
            if not await self._heartbeat():
                await self.client.back_off()
            if self.membership is not None:
                await self.poll(self.membership)
        self.membership = None
        await self._send(_LEAVE if self.instance_id is None else _LEAVE_TEMPORARILY)

    async def _heartbeat(self) -> bool:
        previous = self.membership
        session_end_ms = self.session_end_ms(self.world.settings.coordinator.session_timeout_ms)
        response = await self._send(_JOIN if previous is None else previous.generation)
        if self.client.failed("consumer_group_heartbeat", response):
            if response is not None and response.error_code in _FENCED:
                self.membership = None
            else:
                self.coordinator = None
            return False
        epoch, places = response.member_epoch, previous.places if previous else []
        if response.assignment is not None:
            places = sorted(
                (self.client.topic_name(topic), number)
                for topic in response.assignment.topic_partitions
                for number in topic.partitions
            )
        if previous is not None and (epoch, places) == (previous.generation, previous.places):
            previous.session_end_ms = session_end_ms
            return True
        self.take_assignment(Membership(self.program, epoch, session_end_ms, places))
        if previous is None:
            self._before_release = None
            return True
        if not previous.processed.keys() <= set(places):
            self._before_release = previous
        if previous.generation < epoch:
            await self._commit_late(previous, epoch)
        return True

    async def _commit_late(self, previous: Membership, epoch: int) -> None:
        """Retry an asynchronous commit of an older epoch. It must be rejected if it names a
        partition that the member has released since (invariant 27, commit fencing)."""
        released, self._before_release = self._before_release, None
        if released is None:
            self.world.count("kafka_commits_of_older_epochs", await self.commit(previous))
        elif await self.commit(released):
            text = (
                f"a commit of epoch {released.generation} for a released partition was accepted "
                f"in epoch {epoch}"
            )
            self.history.note("stale-generation", f"{self.program}: {text}")

    async def _send(self, epoch: int) -> Any:
        host = await self.find_coordinator()
        if host is None:
            return None
        owned = self.membership.places if self.membership is not None else ()
        return await self.client.send(
            host,
            "consumer_group_heartbeat",
            group_id=self.history.name,
            member_id=self.program,
            member_epoch=epoch,
            instance_id=self.instance_id,
            rebalance_timeout=_REBALANCE_TIMEOUT_S,
            subscribed_topic_names=tuple(self.topics) if epoch == _JOIN else None,
            topic_partitions=self.client.by_topic("partitions", [(one, one[1]) for one in owned]),
        )
