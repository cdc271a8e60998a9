"""Shielded work outlives its waiters, and only a failure that no waiter sees is logged."""

import asyncio
import gc

import pytest

from millstream.transport.shielding import shield


@pytest.fixture
async def logged():
    errors = []
    asyncio.get_running_loop().set_exception_handler(lambda _, one: errors.append(one["exception"]))
    return errors


async def abandoned_work():
    work = asyncio.get_running_loop().create_future()
    shield(work).cancel()
    await asyncio.sleep(0)
    return work


async def test_work_continues_for_another_waiter():
    work = await abandoned_work()
    waiter = shield(work)
    work.set_result(7)
    assert await waiter == 7


async def test_a_failure_that_another_waiter_receives_is_not_logged(logged):
    work = await abandoned_work()
    waiter = shield(work)
    work.set_exception(KeyError())
    with pytest.raises(KeyError):
        await waiter
    assert logged == []


async def test_a_failure_that_no_waiter_receives_is_logged(logged):
    error = KeyError()
    (await abandoned_work()).set_exception(error)
    gc.collect()
    assert error in logged


async def test_cancelled_work_cancels_its_waiter():
    work = await abandoned_work()
    waiter = shield(work)
    work.cancel()
    with pytest.raises(asyncio.CancelledError):
        await waiter
