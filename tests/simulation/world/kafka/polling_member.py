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
        # An asynchronous commit that is retried too late must be rejected (invariant 27).
        if previous is not None and previous.generation < epoch and await self.commit(previous):
            text = f"a commit of epoch {previous.generation} was accepted in epoch {epoch}"
            self.history.note("stale-generation", f"{self.program}: {text}")
        return True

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
