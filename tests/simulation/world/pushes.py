"""Quiet senders of Loki's pushes, whose requests wait for each other and share batches."""

import asyncio
import json
from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from itertools import count
from random import Random
from typing import Any

import grpc

from millstream.record.key_hashes import TOPIC_PARTITIONERS
from millstream.v1.line_service_pb2 import PushStreamsRequest, PushStreamsResponse
from millstream_metadata.topics.key_hash import partitioner_of
from millstream_server.logs.ingestion.loki.labels import StreamLabels
from tests.checker.history import History, Outcome
from tests.simulation.world.channel import SimChannel
from tests.simulation.world.clients import SENDER_LABEL, client_process
from tests.simulation.world.plan import Plan, TopicPlan, draw_plan
from tests.simulation.world.policies.plans import with_policies
from tests.simulation.world.world import World

_PUSH_PATH = "/millstream.v1.LineService/PushStreams"
_SENDERS = 8
_PAUSE_S = 0.25
# The short ones cancel a request while it waits, or while its batch is being replicated.
_TIMEOUTS_S = (0.01, 0.04, *[8.0] * 10)


def draw_push_plan(seed: int, *, faults: bool = True) -> Plan:
    """The schedule of a seed. It deletes no records, because a response names no offset."""
    plan = draw_plan(seed, faults=faults)
    kept = tuple(fault for fault in plan.faults if fault.kind != "delete_records")
    plan = replace(plan, faults=kept, has_pushes=True)
    return with_policies(plan) if Random(f"{seed}/pushes").random() < 0.4 else plan


class Pushers:
    """Senders that each have a connection to the same broker, and never retry."""

    def __init__(self, world: World, history: History, topic: TopicPlan) -> None:
        self._world = world
        self._history = history
        self._topic = topic
        self._process = client_process(world, f"pushers-{topic.name}")
        self._tasks: list[asyncio.Task[None]] = []
        self.stopping = False

    def start(self) -> None:
        """Begin to send."""
        address = self._process.random.choice(self._world.brokers).address
        self._tasks = [self._process.spawn(self._send(str(n), address)) for n in range(_SENDERS)]

    @property
    def stopped(self) -> bool:
        """True once all senders have had their last response."""
        return all(task.done() for task in self._tasks)

    async def _partition_of(self, key: bytes) -> int | None:
        """The topic's hash depends on the metadata version at which it was created."""
        while True:
            for broker in self._world.brokers:
                if broker.serves and (topic := broker.view.image.topic(self._topic.name)):
                    partitioner = TOPIC_PARTITIONERS[partitioner_of(topic.configs)]
                    return partitioner(key, self._topic.partitions)
            await asyncio.sleep(_PAUSE_S)

    async def _send(self, sender: str, address: str) -> None:
        world, history, random = self._world, self._history, self._process.random
        channel = SimChannel(world.network, self._process, address)
        push = channel.unary_unary(
            _PUSH_PATH,
            request_serializer=PushStreamsRequest.SerializeToString,
            response_deserializer=PushStreamsResponse.FromString,
        )
        labels = StreamLabels.of(((SENDER_LABEL, sender),))
        key = self._topic.name, await self._partition_of(labels.partition_key)
        durability = "REPLICATED_DISK" if self._topic.fsync else "REPLICATED_MEMORY"
        numbers = count()
        # A failed push may still be stored after later ones, so it ends the sender's sequence.
        failures = 0
        while not self.stopping:
            await asyncio.sleep(random.expovariate(1 / _PAUSE_S))
            lines = [f"push{sender}.{next(numbers)}" for _ in range(random.choice((1, 1, 3)))]
            invoke = partial(history.invoke_send, (self._process.host, sender, failures), key)
            sends = [invoke(line, world.loop.now) for line in lines]
            try:
                response = await push(
                    self._request(sender, lines), timeout=random.choice(_TIMEOUTS_S)
                )
            except grpc.RpcError as error:
                failures += 1
                world.count(f"push_error_{error.code().name}")
                for send in sends:
                    history.unknown(send, error.code().name, world.loop.now)
                continue
            world.count("pushes")
            if response.stored != len(lines):
                history.note_anomaly("wrong-push-response", f"{lines}: {response}")
            for send in sends:
                history.acknowledge(send, None, durability, world.loop.now)
        await channel.close()

    def _request(self, sender: str, lines: Iterable[str]) -> PushStreamsRequest:
        time_ns = str(self._process.wall_ms() * 10**6 + 1)
        values: list[Any] = []
        for line in lines:
            tokens = self._world.tokens.headers(self._process.random)
            values.append([time_ns, line, {name: token.decode() for name, token in tokens}])
        body = json.dumps({"streams": [{"stream": {SENDER_LABEL: sender}, "values": values}]})
        return PushStreamsRequest(topic=self._topic.name, body=body.encode(), is_json=True)


def locate_pushed_lines(history: History) -> None:
    """Give each acknowledged line the offset at which it was read, so that its order is checked."""
    offsets = {
        (key, value): offset
        for poll in history.polls
        for key, reads in poll.reads.items()
        for offset, value in reads
    }
    for send in history.sends:
        if send.outcome is Outcome.OK and send.offset is None:
            send.offset = offsets.get((send.key, send.value))
