"""Work that is deferred to the end of an event loop iteration."""

import asyncio
from functools import partial

import pytest

from millstream_server.runtime.system.soon import Soon
from tests.waiting import until


async def test_jobs_run_later_in_order_and_a_waiting_job_runs_once() -> None:
    soon, ran = Soon(), []
    first, second = partial(ran.append, 1), partial(ran.append, 2)
    for job in (first, second, first):
        soon.add(job)
    assert ran == []
    await asyncio.sleep(0)
    assert ran == [1, 2]
    soon.add(first)
    await asyncio.sleep(0)
    assert ran == [1, 2, 1]


async def test_a_job_that_adds_itself_again_does_not_block_the_event_loop() -> None:
    soon, ran = Soon(), []

    def job() -> None:
        ran.append("job")
        if len(ran) < 100:
            soon.add(job)

    soon.add(job)
    asyncio.get_running_loop().call_soon(ran.append, "other work")
    await until(lambda: len(ran) == 100)
    assert ran.index("other work") < 10


async def test_a_failed_job_is_reported_and_the_other_jobs_run() -> None:
    soon, ran, reports = Soon(), [], []
    asyncio.get_running_loop().set_exception_handler(lambda _, report: reports.append(report))
    soon.add(lambda: int("not a number"))
    soon.add(partial(ran.append, 1))
    await asyncio.sleep(0)
    assert ran == [1]
    assert [type(report["exception"]) for report in reports] == [ValueError]


async def test_after_runs_the_jobs_of_a_message_when_its_handler_has_returned() -> None:
    soon, ran = Soon(), []

    def handle(message: str) -> str:
        soon.add(partial(soon.add, partial(ran.append, "job of a job")))
        ran.append(message)
        return "result"

    assert soon.after(handle, "message") == "result"
    assert ran == ["message", "job of a job"]


async def test_after_leaves_the_jobs_to_a_run_that_is_already_scheduled() -> None:
    soon, ran = Soon(), []
    soon.add(partial(ran.append, 1))
    soon.after(soon.add, partial(ran.append, 2))
    assert ran == []
    await asyncio.sleep(0)
    assert ran == [1, 2]


async def test_after_within_a_job_runs_no_other_job_within_that_job() -> None:
    soon, ran = Soon(), []

    def job() -> None:
        soon.after(soon.add, partial(ran.append, "inner"))
        ran.append("outer")

    soon.after(soon.add, job)
    assert ran == ["outer", "inner"]


async def test_jobs_still_run_after_a_handler_has_failed() -> None:
    soon, ran = Soon(), []

    def handle(message: str) -> None:
        soon.add(partial(ran.append, 1))
        raise ValueError(message)

    with pytest.raises(ValueError, match="bad message"):
        soon.after(handle, "bad message")
    soon.add(partial(ran.append, 2))
    await asyncio.sleep(0)
    assert ran == [1, 2]
