"""Descriptions and metrics combine a queue's state with the facts from its leaders."""

import asyncio

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from millstream.v1 import queue_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.queues.coordinator import protected_topics
from millstream_server.queues.coordinator.descriptions import QueueDescriptions
from millstream_server.queues.coordinator.metrics import QueueMetrics
from millstream_server.queues.coordinator.protected_topics import report_finished
from tests.fakes.queue_shard import GROUP, TOPIC, MemoryPartition, Queues, settle

FAILED = "failed"


class DescribedQueues(Queues):
    """All records were appended at the start. Dead letters go to a log of their own."""

    def __init__(self):
        super().__init__(partition_count=2)
        self.metadata.create_topic(FAILED, [99])
        self.failed = MemoryPartition()
        self.appended_ms = self.clock.wall_ms()
        self.is_frozen = False
        self.read_count = 0
        self.descriptions = QueueDescriptions(1, self, self, self.image, self.clock)

    def serving(self):
        return [self.runtime]

    def is_serving(self, _number):
        return True

    async def locate(self, request):
        if self.is_frozen and request.partition == 1:
            await asyncio.Event().wait()
        found = await self.logs.locate(request)
        if request.topic_id == self.image().topic_ids[FAILED]:
            found.start_offset, found.end_offset = self.failed.start_offset, self.failed.end_offset
        elif request.with_append_time and found.offset < found.end_offset:
            self.read_count += 1
            found.append_timestamp_ms = self.appended_ms
        return found

    def protect(self, topic=TOPIC, setting="retention.queues"):
        self.metadata.put_topic(replace(self.image().topic(topic), configs={setting: GROUP}))

    async def report_finished(self, request):
        self.finished[self.image().topics[request.topic_id].name, request.partition] = (
            request.finished_offset
        )

    async def reported(self):
        self.finished = {}
        await report_finished(self.runtime, self.image(), self)
        return self.finished

    async def describe(self):
        return (await self.descriptions.describe(pb.DescribeQueueRequest(group_id=GROUP))).queue

    async def waiting(self):
        (backlog,) = (await self.describe()).dead_letter_backlogs
        return backlog.waiting, list(backlog.next_offsets)

    async def fail_jobs(self, count):
        await self.configure(dead_letters=FAILED)
        self.send(count)
        offsets = await self.receive("a")
        self.failed.append(count)
        await self.acknowledge("a", "reject", offsets)

    async def mark(self, next_offset, count):
        retried = pb.RetriedDeadLetters(topic=FAILED, next_offset=next_offset, count=count)
        await self.calls.configure(pb.ConfigureQueueRequest(group_id=GROUP, retried=[retried]))


@pytest.fixture
async def queues():
    async with DescribedQueues() as made:
        yield made


async def test_the_depth_counts_locked_delayed_and_unread_records(queues):
    queues.send(1, delay_ms=60_000)
    queues.send(5)
    await queues.receive("a", 2)
    await queues.acknowledge("a", "accept", [1])
    await queues.pass_time(1_000)
    queue = await queues.describe()
    first, second = queue.partitions
    assert (first.depth, first.in_progress, first.delayed, first.accepted) == (5, 1, 1, 1)
    assert (first.oldest_age_ms, first.last_delay_ms) == (1_000, 60_000)
    assert not second.depth
    assert not second.HasField("oldest_age_ms")
    assert [(member.member_id, member.in_progress) for member in queue.members] == [("a", 1)]


async def test_a_partition_without_a_position_shows_its_backlog(queues):
    await queues.configure(share_auto_offset_reset="earliest")
    await queues.receive("a", partitions=[pb.QueuePartitionId(topic=TOPIC)])
    queues.send(4, partition=1)
    described = (await queues.describe()).partitions[1]
    assert (described.depth, described.has_position) == (4, False)


async def test_a_stuck_record_is_read_only_once_for_its_age(queues):
    queues.send(1)
    await queues.receive("a")
    await queues.describe()
    await queues.pass_time(2_000)
    assert (await queues.describe()).partitions[0].oldest_age_ms == 2_000
    assert queues.read_count == 1


async def test_an_idle_queue_moves_past_offsets_without_jobs_and_loses_no_job(queues, monkeypatch):
    await queues.receive("a")
    await queues.pass_time(60_000)
    await queues.fail_over()
    queues.logs.partitions[0].end_at(6_000)
    described = (await queues.describe()).partitions[0]
    assert (described.depth, described.HasField("oldest_age_ms")) == (0, False)

    queues.logs.partitions[0].end_at(6_010)
    queues.send(1, delay_ms=1_000)
    queues.send(2)
    assert (await queues.describe()).partitions[0].depth == 3
    with monkeypatch.context() as patch:
        patch.delattr(type(queues.logs), "scan")  # The waiting job is not read again.
        assert (await queues.describe()).partitions[0].depth == 3
    await settle()
    await queues.fail_over()
    assert queues.state().position.next_offset == 6_011
    assert await queues.receive("a") == {6_011: 1, 6_012: 1}
    await queues.pass_time(2_000)
    assert await queues.receive("a") == {6_010: 1}


async def test_a_topic_that_names_a_queue_creates_it_without_a_worker(queues):
    queues.protect()
    queues.send(2, delay_ms=60_000)
    queues.send(3)
    (queue,) = (await queues.descriptions.list_own()).queues
    assert (queue.group_id, queue.member_count) == (GROUP, 0)
    assert [(one.depth, one.delayed) for one in queue.partitions] == [(5, 2), (0, 0)]
    assert queues.group.is_only_adopted
    assert await queues.receive("a") == {2: 1, 3: 1, 4: 1}
    assert not queues.group.is_only_adopted


async def test_a_queue_with_kafkas_defaults_reads_a_protected_topic_from_its_start(queues):
    await queues.configure(share_auto_offset_reset="latest")
    queues.send(3)
    queues.protect()
    assert (await queues.describe()).partitions[0].depth == 3


@pytest.mark.parametrize("count", [3, 600])
async def test_a_due_job_counts_as_waiting_although_no_worker_asks_for_it(queues, count):
    queues.protect()
    queues.send(count, delay_ms=1_000)
    queues.send(count, delay_ms=60_000)
    assert (await queues.describe()).partitions[0].delayed == 2 * count
    await queues.pass_time(2_000)
    described = (await queues.describe()).partitions[0]
    assert (described.depth, described.delayed) == (2 * count, count)


async def test_the_delayed_jobs_behind_a_waiting_job_are_counted_once(queues):
    async def figures():
        described = (await queues.describe()).partitions[0]
        return described.depth, described.delayed

    queues.protect()
    queues.send(1)
    queues.send(3_000, delay_ms=60_000)
    queues.send(2, delay_ms=1_000)
    assert await figures() == (3_003, 3_002)
    queues.send(1, delay_ms=60_000)
    await queues.pass_time(2_000)
    assert await figures() == (3_004, 3_001)
    queues.logs.partitions[0].end_at(11)
    await figures()
    assert await figures() == (11, 10)
    assert await queues.receive("a") == {0: 1}
    assert await figures() == (11, 10)


async def test_an_idle_queue_notices_a_truncation(queues):
    queues.protect()
    queues.send(5, delay_ms=60_000)
    await queues.describe()
    queues.logs.partitions[0].end_at(2)
    described = (await queues.describe()).partitions[0]
    assert (described.depth, described.next_offset) == (2, 2)


async def test_the_leaders_learn_the_offset_of_the_oldest_unfinished_job(queues):
    queues.send(4)
    await queues.receive("a")
    await queues.acknowledge("a", "accept", [0, 1, 3])
    assert await queues.reported() == {}
    queues.protect()
    assert await queues.reported() == {(TOPIC, 0): 2, (TOPIC, 1): 0}


async def test_an_acceptance_is_not_reported_before_it_is_stored(queues):
    queues.protect()
    queues.send(1)
    await queues.receive("a")
    queues.log.answering.clear()
    acceptance = asyncio.create_task(queues.acknowledge("a", "accept", [0]))
    await settle()
    reports = asyncio.create_task(queues.reported())
    await settle()
    assert queues.finished == {}
    queues.log.answering.set()
    await acceptance
    assert (await reports)[TOPIC, 0] == 1


async def test_a_dead_letter_is_finished_when_it_is_retried(queues):
    queues.protect(FAILED, "retention.dead.letter.queues")
    await queues.fail_jobs(3)
    assert await queues.reported() == {(FAILED, 0): 0}
    await queues.mark(2, 2)
    assert await queues.reported() == {(FAILED, 0): 2}


async def test_a_queue_that_reads_its_own_dead_letters_keeps_those_it_has_not_read(queues):
    queues.protect(FAILED, "retention.dead.letter.queues")
    await queues.fail_jobs(3)
    await queues.mark(3, 3)
    await queues.receive("b", 1, topics=[FAILED])
    assert await queues.reported() == {(FAILED, 0): 0}
    queues.group.start_at((queues.image().topic_ids[FAILED], 0), 2)
    assert await queues.reported() == {(FAILED, 0): 2}


async def test_a_shard_that_cannot_store_does_not_hold_up_the_next_sample(queues, monkeypatch):
    monkeypatch.setattr(protected_topics, "_STORE_WAIT_S", 0.01)
    queues.protect()
    queues.send(1)
    await queues.describe()
    await settle()
    queues.log.answering.clear()
    receiving = queues.start_receiving("a")
    await settle()
    assert await asyncio.wait_for(queues.reported(), 5) == {}
    queues.log.answering.set()
    await receiving


async def test_an_adopted_queue_does_not_take_its_id_when_its_topic_is_deleted(queues):
    queues.protect()
    await queues.describe()
    queues.group.forget_topic(queues.image().topic_ids[TOPIC])
    assert queues.group.is_only_adopted


async def test_the_deletion_of_an_adopted_queue_is_stored_without_a_request(queues):
    queues.protect()
    await queues.describe()
    await settle()
    queues.runtime.delete(queues.group)
    await settle()
    assert not queues.runtime.core.has_changes


async def test_a_named_queue_is_not_missing_while_the_consumer_groups_load(queues, monkeypatch):
    def check_new_group(_group_id):
        raise ServiceError(Reason.COORDINATOR_LOADING, "shard 0 is being loaded")

    monkeypatch.setattr(queues.runtime.core, "check_new_group", check_new_group)
    queues.protect()
    with pytest.raises(ServiceError) as raised:
        await queues.describe()
    assert raised.value.reason is Reason.COORDINATOR_LOADING
    assert (await queues.descriptions.list_own()).problems


async def test_a_frozen_leader_leaves_only_its_own_partition_unknown(queues):
    await queues.receive("a")
    queues.is_frozen = True
    (queue,) = (await queues.descriptions.list_own(wait_s=0.2)).queues
    assert [one.HasField("end_offset") for one in queue.partitions] == [True, False]


async def test_records_that_were_deleted_while_no_worker_ran_count_as_expired(queues):
    await queues.receive("a")
    await queues.pass_time(60_000)
    await queues.fail_over()
    queues.send(5)
    queues.logs.partitions[0].start_offset = 3
    assert (await queues.describe()).partitions[0].depth == 2
    await queues.pass_time(1_000)
    await queues.fail_over()
    described = (await queues.describe()).partitions[0]
    assert (described.expired, described.expired_age_ms) == (3, 1_000)


async def test_a_shard_that_stops_serving_is_reported_in_the_list(queues):
    await queues.configure()
    await queues.runtime.drain()
    listing = await queues.descriptions.list_own()
    assert not listing.queues
    assert "coordinator 1 cannot list queues" in listing.problems[0]


async def test_describing_an_unknown_queue_fails(queues):
    with pytest.raises(ServiceError) as raised:
        await queues.describe()
    assert raised.value.reason is Reason.UNKNOWN_GROUP


async def test_dead_letters_wait_until_they_are_marked_and_a_duplicate_mark_is_ignored(queues):
    await queues.fail_jobs(5)
    queues.failed.append(10)  # of another queue
    assert await queues.waiting() == (5, [0])
    await queues.mark(2, 2)
    await queues.mark(2, 2)
    await queues.fail_over()
    assert await queues.waiting() == (3, [2])


async def test_deleted_dead_letters_never_count_again(queues):
    await queues.fail_jobs(5)
    queues.failed.start_offset = 4
    assert await queues.waiting() == (1, [0])
    await settle()
    await queues.fail_over()
    queues.failed.append(10)
    assert await queues.waiting() == (1, [0])


async def test_the_mark_moves_back_to_the_end_of_a_truncated_dead_letter_topic(queues):
    await queues.fail_jobs(5)
    await queues.mark(5, 5)
    queues.failed.end_at(3)
    assert await queues.waiting() == (0, [3])


@pytest.mark.parametrize(
    ("level", "labels"),
    [("partition", {"group": GROUP, "topic": TOPIC}), ("cluster", {"group": GROUP})],
)
async def test_metrics_sum_up_the_partitions(queues, level, labels):
    await queues.fail_jobs(1)
    queues.send(2)
    queues.send(3, partition=1)
    metrics, registry = QueueMetrics(queues.descriptions, level), CollectorRegistry()
    registry.register(metrics)
    await metrics.sample()
    value = registry.get_sample_value
    assert value("millstream_queue_depth_records", labels) == 5
    assert value("millstream_queue_dead_letters_total", labels) == 1
    assert value("millstream_queue_dead_letters_waiting", {"group": GROUP}) == 1
