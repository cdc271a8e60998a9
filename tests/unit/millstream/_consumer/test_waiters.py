"""The calls of a consumer that wait for its next event share one timer."""

import asyncio

from millstream._consumer.waiters import Waiters


async def test_a_short_timeout_is_not_delayed_by_the_timer_of_an_earlier_wait() -> None:
    waiters = Waiters()
    long = waiters.add(3_600_000)
    waiters.wake()
    await long
    await asyncio.wait_for(waiters.add(1), 10)


async def test_a_wait_still_times_out_after_the_call_that_set_the_timer_is_cancelled() -> None:
    waiters = Waiters()
    waiters.add(1).cancel()
    await asyncio.wait_for(waiters.add(2), 10)
    await asyncio.wait_for(waiters.add(2), 10)
