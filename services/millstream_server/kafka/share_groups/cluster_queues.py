"""Gives the requests that clients send to any broker access to the queues of all coordinators."""

from collections.abc import Sequence

from msgspec.structs import replace

from millstream.v1 import queue_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.kafka.protocol.route import Call
from millstream_server.queues.serving.front import QUEUE_SERVICE, QueueFront
from millstream_server.queues.state.settings import QueueSettings, list_settings
from millstream_server.runtime.rpc.callers import ANONYMOUS, Caller


class ClusterQueues:
    """Implements ``QueueConfigs``. All methods raise ServiceError.

    The Kafka port has applied Kafka's ACLs and the quotas already, so the node makes these calls in
    its own name. It can then also release the records of a client that has lost its permissions.
    """

    def __init__(self, front: QueueFront, node_id: int) -> None:
        self._front = front
        self._node_id = node_id

    async def receive(self, request: pb.ReceiveRequest, address: str) -> pb.ReceiveResponse:
        """Lock records for the client at this address."""
        return await self._front.receive(request, self._caller(address))

    async def acknowledge(
        self, request: pb.AcknowledgeRequest, address: str
    ) -> pb.AcknowledgeResponse:
        """Store the outcomes that the client at this address has reported."""
        return await self._front.acknowledge(request, self._caller(address))

    async def ensure_dead_letter_topics(
        self, group_id: str, topics: Sequence[str], call: Call
    ) -> None:
        """Give a queue of this node its default dead-letter topics. Unlike the other methods, this
        one acts with the client's permissions."""
        await self._front.ensure_dead_letter_topics(group_id, topics, call.caller)

    async def settings(self, group_id: str, call: Call) -> Sequence[pb.QueueSetting]:
        """Return the settings of a group, which are the defaults if it does not exist. A consumer
        group has none."""
        request = pb.ConfigureQueueRequest(group_id=group_id, validate_only=True)
        try:
            response = await self._front.configure(request, self._caller(call.caller.address))
        except ServiceError as error:
            if error.reason is Reason.INVALID_GROUP_ID and group_id:
                return ()
            raise
        # Kafka's isolation level applies if the first member uses Kafka's protocol.
        defaults = list_settings({}, QueueSettings(), was_joined=True)
        return list({one.name: one for one in (*defaults, *response.settings)}.values())

    async def configure(self, request: pb.ConfigureQueueRequest, call: Call) -> None:
        """Change the settings of a group, and write the audit line."""
        work = self._front.configure(request, self._caller(call.caller.address))
        audited_call = replace(call, audit=QUEUE_SERVICE.rows["ConfigureQueue"])
        await audited_call.audited(request, work, bytes.hex)

    async def group_ids(self, call: Call) -> list[str]:
        """Return the ids of all queues, including those that only have settings."""
        caller = self._caller(call.caller.address)
        listed = await self._front.list_queues(pb.ListQueuesRequest(), caller)
        if listed.problems:
            raise ServiceError(Reason.COORDINATOR_LOADING, listed.problems[0])
        return [queue.group_id for queue in listed.queues]

    def _caller(self, address: str) -> Caller:
        return Caller(ANONYMOUS, address, self._node_id)
