"""Records whose workers keep dying run side by side again, but never share a last delivery."""

import pytest

from millstream_server.queues.state.partition import LOCK_EXPIRED
from millstream_server.queues.state.suspects import SuspectQuota
from tests.fakes.queue_shard import Queues, settle

# Both the locks and the session of a dead member have expired after this time.
DEATH_MS = 60_000


@pytest.fixture
async def queues():
    async with Queues() as made:
        yield made


async def make_suspects(queues, count):
    queues.send(count)
    for member in ("first", "second"):
        assert len(await queues.receive(member)) == count
        await queues.pass_time(DEATH_MS)


async def finish_round(queues, member):
    """Accept all records that a member gets, and return their number."""
    offsets = await queues.receive(member)
    assert await queues.receive(member) == {}
    await queues.acknowledge(member, "accept", offsets)
    return len(offsets)


async def test_a_member_gets_more_suspects_with_each_that_it_survives(queues):
    await make_suspects(queues, 21)
    assert [await finish_round(queues, "a") for _ in range(3)] == [1, 4, 16]


async def test_a_member_begins_again_after_it_has_lost_a_worker(queues):
    await make_suspects(queues, 20)
    await finish_round(queues, "a")
    await queues.acknowledge("a", "release", await queues.receive("a"), worker_lost=True)
    assert await finish_round(queues, "a") == 1


async def test_a_member_begins_again_with_later_suspects(queues):
    await make_suspects(queues, 1)
    await finish_round(queues, "a")
    await queues.report("a", leave=True)
    await make_suspects(queues, 5)
    assert await finish_round(queues, "a") == 1


@pytest.mark.parametrize("limit", [2, 3, 4, 5])
@pytest.mark.parametrize("killer", [0, 3, 12, 19])
async def test_only_the_record_that_kills_its_workers_becomes_a_dead_letter(queues, killer, limit):
    await queues.configure("failed", share_delivery_count_limit=limit)
    queues.send(20)
    deaths = 0
    while offsets := await queues.receive(member := f"worker-{deaths}"):
        assert len(offsets) == 1 or limit not in offsets.values()
        if killer in offsets:
            await queues.pass_time(DEATH_MS)
            deaths += 1
        else:
            await queues.acknowledge(member, "accept", offsets)
    assert queues.logs.dead_letters == [(killer, limit, LOCK_EXPIRED)]
    assert queues.state().position.accepted == 19


@pytest.mark.parametrize(("first", "second"), [(5, 3), (3, 5)])
def test_a_last_delivery_is_shared_with_no_other_suspect(first, second):
    assert not SuspectQuota(9, [first], 5).claim(second)
    quota = SuspectQuota(9, [], 5)
    assert quota.claim(first)
    assert not quota.claim(second)


async def test_a_member_that_waits_for_suspects_is_told_so(queues):
    await make_suspects(queues, 2)
    await queues.receive("a")
    call = queues.start_receiving("a")
    for _ in range(22):
        await settle()
        await queues.pass_time(500)
    queues.runtime.dispatcher(queues.group).dismiss("a")
    assert "may have killed their workers" in (await call).problems[0]
