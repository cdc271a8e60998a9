"""A real shard of queues on an in-memory log, with in-memory topics and a manual clock."""

import asyncio
from collections import defaultdict
from functools import partial

from msgspec.structs import replace

from millstream.v1 import broker_service_pb2 as broker_pb
from millstream.v1 import queue_service_pb2 as pb
from millstream_metadata.image import OFFSETS_TOPIC, SHARE_GROUPS_TOPIC, ShardLease
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import queue_log_service_pb2 as log_pb
from millstream_server.coordinator.shards.config import ShardConfig
from millstream_server.coordinator.shards.runtime import ShardPhase
from millstream_server.queues.coordinator.calls import QueueCalls
from millstream_server.queues.coordinator.runtime import QueueRuntime
from millstream_server.queues.state.settings import QueueConfig
from millstream_server.queues.state.shard import TICK_MS, QueueShard
from tests.fakes.cluster import FakeMetadata
from tests.fakes.manual_clock import ManualClock
from tests.fakes.partition_log import FakePartitionLog

TOPIC = "jobs"
GROUP = "workers"


async def settle():
    """Let all work run that needs no timer."""
    for _ in range(50):
        await asyncio.sleep(0)


class MemoryPartition:
    """The due time of each record, by offset."""

    def __init__(self):
        self.due_ms = {}
        self.batch_ends = []
        self.start_offset = self.end_offset = 0
        self.moved = asyncio.Event()

    def append(self, count, due_ms=0):
        self.due_ms.update(dict.fromkeys(range(self.end_offset, self.end_offset + count), due_ms))
        self.batch_ends.append(self.end_offset + count)
        self.end_at(self.end_offset + count)

    def end_at(self, offset):
        self.end_offset = offset
        self.moved.set()

    def has(self, offset):
        return offset in self.due_ms and self.start_offset <= offset < self.end_offset


class MemoryLogs:
    """Implements ``QueueLogs`` for the partitions of one topic."""

    def __init__(self):
        self.partitions = defaultdict(MemoryPartition)
        self.dead_letters = []
        self.takes_dead_letters = True

    async def scan(self, request):
        log = self.partitions[request.partition]
        if request.offset == log.end_offset:
            log.moved.clear()
            await log.moved.wait()
        response = log_pb.ScanQueueResponse(
            start_offset=log.start_offset, end_offset=log.end_offset, next_offset=request.offset
        )
        if request.offset > log.end_offset:
            response.truncated_offset = log.end_offset
        elif request.offset >= log.start_offset:
            response.next_offset = min(log.end_offset, request.offset + request.max_records)
            for offset in filter(log.has, range(request.offset, response.next_offset)):
                if log.due_ms[offset]:
                    response.delayed_offsets.append(offset)
                    response.due_ms.append(log.due_ms[offset])
                else:
                    response.sizes.append(response.records.add(offset=offset).ByteSize() + 100)
                    response.offsets.append(offset)
            response.batch_ends.extend(end for end in log.batch_ends if end > request.offset)
        return response

    async def look_up(self, request):
        await asyncio.sleep(0)
        log = self.partitions[request.partition]
        return log_pb.LookUpRecordsResponse(
            start_offset=log.start_offset,
            records=[broker_pb.SubscribedRecord(offset=o) for o in request.offsets if log.has(o)],
            missing_offsets=[offset for offset in request.offsets if not log.has(offset)],
        )

    async def locate(self, request):
        log, position = self.partitions[request.partition], request.position
        offset = log.end_offset if position.latest else max(position.offset, log.start_offset)
        return log_pb.LocatePositionResponse(
            offset=offset, start_offset=log.start_offset, end_offset=log.end_offset
        )

    async def write_dead_letters(self, request):
        if not self.takes_dead_letters:
            raise ServiceError(Reason.UNKNOWN_TOPIC, "there is no dead-letter topic")
        self.dead_letters += [
            (one.offset, one.delivery_count, one.error) for one in request.letters
        ]
        offsets = [letter.offset for letter in request.letters]
        return log_pb.WriteDeadLettersResponse(written_offsets=offsets)


class Queues:
    """One shard with the group ``GROUP`` on the topic ``TOPIC``."""

    def __init__(self, partition_count=1):
        self.metadata = FakeMetadata()
        for name, count in ((OFFSETS_TOPIC, 1), (SHARE_GROUPS_TOPIC, 1), (TOPIC, partition_count)):
            self.metadata.create_topic(name, [99] * count)
        self.metadata.put_topic(replace(self.image().topic(SHARE_GROUPS_TOPIC), internal=True))
        self.clock = ManualClock()
        self.log = FakePartitionLog()
        self.logs = MemoryLogs()
        self.calls = QueueCalls(QueueConfig(), self, self.logs, self.image)
        self.runtime = None
        self.registration_due = asyncio.Event()
        self._epoch = 0

    async def __aenter__(self):
        await self.fail_over()
        return self

    async def __aexit__(self, *_):
        await self.runtime.close()

    def image(self):
        return self.metadata.image

    def shard(self, _image, _number):
        return self.runtime

    @property
    def group(self):
        return self.runtime.core.groups[GROUP]

    def state(self, number=0):
        return self.group.partitions[self.image().topic_ids[TOPIC], number]

    def send(self, count, *, partition=0, delay_ms=0):
        due_ms = self.clock.wall_ms() + delay_ms if delay_ms else 0
        self.logs.partitions[partition].append(count, due_ms)

    async def fail_over(self):
        """Replace the coordinator with one that knows only the log."""
        if self.runtime is not None:
            await self.runtime.close()
        self._epoch += 1
        self.runtime = QueueRuntime(
            ShardLease(0, 1, self._epoch, 9000),
            1,
            self.log,
            self.logs,
            self.image,
            self.registration_due.set,
            config=ShardConfig(log_retry_ms=1),
            clock=self.clock,
            new_state=partial(QueueShard, QueueConfig()),
            in_session=lambda: True,
        )
        await settle()
        assert self.runtime.phase is ShardPhase.SERVING

    async def pass_time(self, duration_ms, step_ms=5 * TICK_MS):
        """Advance the clock, and run the shard's timers after each step."""
        for _ in range(-(-duration_ms // step_ms)):
            self.clock.advance(step_ms)
            self.runtime._fire()
        await settle()

    async def configure(self, dead_letters=None, **settings):
        request = pb.ConfigureQueueRequest(
            group_id=GROUP,
            settings={name.replace("_", "."): str(value) for name, value in settings.items()},
            dead_letter_topics={} if dead_letters is None else {TOPIC: dead_letters},
        )
        return await self.calls.configure(request)

    def start_receiving(self, member, count=100, **fields):
        fields = fields if "partitions" in fields else {"topics": [TOPIC], **fields}
        request = pb.ReceiveRequest(
            group_id=GROUP, member_id=member, max_records=count, wait_ms=30_000, **fields
        )
        return asyncio.ensure_future(self.calls.receive(request, "127.0.0.1"))

    async def receive(self, member, count=100, **fields):
        """Return the delivery count of each offset that the member gets without waiting."""
        call = self.start_receiving(member, count, **fields)
        await settle()
        self.runtime.dispatcher(self.group).dismiss(member)
        return delivered(await call)

    async def acknowledge(self, member, outcome, offsets, **fields):
        acknowledgement = pb.Acknowledgement(
            topic=TOPIC, type=f"ACKNOWLEDGE_TYPE_{outcome.upper()}", offsets=offsets, **fields
        )
        response = await self.report(member, acknowledgements=[acknowledgement])
        await settle()
        return response.results[0]

    async def report(self, member, **fields):
        request = pb.AcknowledgeRequest(group_id=GROUP, member_id=member, **fields)
        return await self.calls.acknowledge(request)


def delivered(response):
    """Return the delivery count of each offset in a response."""
    return {
        record.offset: delivery.delivery_count
        for delivery in response.deliveries
        for record in delivery.records
    }
