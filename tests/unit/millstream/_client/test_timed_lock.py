"""The wait for a lock counts towards a call's timeout."""

import asyncio

import pytest

from millstream import TimedOutError
from millstream._client.timed_lock import hold_within


async def test_a_caller_times_out_while_an_earlier_one_holds_the_lock():
    lock = asyncio.Lock()
    async with hold_within(lock, 60_000, "start()"):
        with pytest.raises(TimedOutError, match=r"an earlier call of start\(\)") as raised:
            async with hold_within(lock, 1, "start()"):
                pytest.fail("the lock is held")
        assert not raised.value.indeterminate
        assert lock.locked()
    assert not lock.locked()


async def test_a_caller_that_has_waited_gets_only_the_rest_of_its_timeout():
    lock = asyncio.Lock()
    await lock.acquire()
    asyncio.get_running_loop().call_later(0.02, lock.release)
    async with hold_within(lock, 60_000, "start()") as left_ms:
        assert left_ms < 60_000


async def test_a_free_lock_needs_no_time():
    async with hold_within(asyncio.Lock(), 0, "start()") as left_ms:
        assert left_ms == 0
