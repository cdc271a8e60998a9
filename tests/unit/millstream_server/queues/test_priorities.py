"""A member receives the records of its more urgent topics first."""

import asyncio

import pytest

from tests.fakes.queue_shard import TOPIC, MemoryLogs, Queues, settle

URGENT = "urgent"
BOTH = {"topics": [TOPIC, URGENT], "topic_priorities": {URGENT: -1}}


class UrgentLogs(MemoryLogs):
    """The log of the urgent topic, whose leader responds only while ``answering`` is set."""

    def __init__(self):
        super().__init__()
        self.answering = asyncio.Event()
        self.answering.set()

    async def scan(self, request):
        await self.answering.wait()
        return await super().scan(request)

    async def look_up(self, request):
        await self.answering.wait()
        return await super().look_up(request)

    def send(self, count):
        self.partitions[0].append(count)


class TwoLogs:
    """Passes each request to the log of its topic."""

    def __init__(self, usual, urgent_id):
        self.partitions = usual.partitions
        self.urgent = UrgentLogs()
        self._log_of = lambda request: self.urgent if request.topic_id == urgent_id else usual

    def __getattr__(self, method):
        return lambda request: getattr(self._log_of(request), method)(request)


@pytest.fixture
async def queues():
    made = Queues()
    made.metadata.create_topic(URGENT, [99])
    made.logs = TwoLogs(made.logs, made.image().topic_ids[URGENT])
    async with made:
        yield made


async def counts(call):
    """Return the topic and the number of records of each delivery."""
    await settle()
    assert call.done()
    return [(one.topic, len(one.records)) for one in call.result().deliveries]


async def is_waiting(call):
    await settle()
    return not call.done()


async def test_each_member_has_its_own_priorities(queues):
    queues.send(5)
    queues.logs.urgent.send(3)
    for _ in range(2):
        assert await counts(queues.start_receiving("a", 1, **BOTH)) == [(URGENT, 1)]
    reverse = {**BOTH, "topic_priorities": {URGENT: 1}}
    assert await counts(queues.start_receiving("b", 1, **reverse)) == [(TOPIC, 1)]
    assert await counts(queues.start_receiving("a", 9, **BOTH)) == [(URGENT, 1)]
    assert await counts(queues.start_receiving("a", 1, **BOTH)) == [(TOPIC, 1)]


async def start_between_two_reads(queues):
    """Return a call that arrives while the rest of an urgent backlog is being read."""
    queues.send(5)
    queues.logs.urgent.send(2_001)
    assert await counts(queues.start_receiving("a", 1, **BOTH)) == [(URGENT, 1)]
    queues.logs.urgent.answering.clear()
    assert await counts(queues.start_receiving("a", 1_999, **BOTH)) == [(URGENT, 1_999)]
    await queues.report("a", acknowledgements=[for_all_urgent("ACCEPT")])
    return queues.start_receiving("a", 1, **BOTH)


def for_all_urgent(outcome):
    return {"topic": URGENT, "type": f"ACKNOWLEDGE_TYPE_{outcome}", "all_locked": True}


async def test_no_record_overtakes_while_an_urgent_backlog_is_being_read(queues):
    call = await start_between_two_reads(queues)
    await queues.pass_time(1_000)
    assert await is_waiting(call)
    queues.logs.urgent.answering.set()
    assert await counts(call) == [(URGENT, 1)]


async def test_an_unavailable_urgent_partition_delays_the_others_only_once(queues):
    call = await start_between_two_reads(queues)
    await settle()
    await queues.pass_time(2_000)
    assert await counts(call) == [(TOPIC, 1)]
    assert await counts(queues.start_receiving("a", 1, **BOTH)) == [(TOPIC, 1)]


async def test_no_record_overtakes_an_urgent_retry(queues):
    queues.send(5)
    queues.logs.urgent.send(1)
    await counts(queues.start_receiving("a", 1, **BOTH))
    queues.logs.urgent.answering.clear()
    await queues.report("a", acknowledgements=[for_all_urgent("RELEASE")])
    call = queues.start_receiving("a", 1, **BOTH)
    assert await is_waiting(call)
    queues.logs.urgent.answering.set()
    assert await counts(call) == [(URGENT, 1)]


async def test_no_record_overtakes_the_first_read_of_an_urgent_partition(queues):
    queues.send(5)
    queues.logs.urgent.send(1)
    queues.logs.urgent.answering.clear()
    call = queues.start_receiving("a", 1, **BOTH)
    await settle()
    await queues.pass_time(1_000)
    assert await is_waiting(call)
    queues.logs.urgent.answering.set()
    assert await counts(call) == [(URGENT, 1)]


async def test_no_record_overtakes_urgent_records_that_arrived_while_the_members_were_busy(queues):
    queues.send(5)
    queues.logs.urgent.send(2)
    await counts(queues.start_receiving("a", 1, **BOTH))
    queues.logs.urgent.send(1)
    await queues.pass_time(1_000)
    queues.logs.urgent.answering.clear()
    assert await counts(queues.start_receiving("a", 9, **BOTH)) == [(URGENT, 1)]
    call = queues.start_receiving("a", 9, **BOTH)
    assert await is_waiting(call)
    queues.logs.urgent.answering.set()
    assert await counts(call) == [(URGENT, 1)]


async def test_an_empty_urgent_topic_delays_no_other(queues):
    queues.send(5)
    assert await counts(queues.start_receiving("a", 1, **BOTH)) == [(TOPIC, 1)]


async def test_an_urgent_partition_without_free_locks_blocks_no_other(queues):
    await queues.configure(share_partition_max_record_locks=1)
    queues.send(5)
    queues.logs.urgent.send(5)
    assert await counts(queues.start_receiving("a", 1, **BOTH)) == [(URGENT, 1)]
    assert await counts(queues.start_receiving("a", 1, **BOTH)) == [(TOPIC, 1)]
