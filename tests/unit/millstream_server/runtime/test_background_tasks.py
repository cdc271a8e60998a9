"""A bug in a long-lived task is logged, and does not end the task's work."""

import asyncio

from structlog.testing import capture_logs

from millstream_server.runtime.system.background_tasks import BackgroundTasks
from tests.waiting import until


async def fail():
    raise RuntimeError("a bug")


async def fail_in_a_task_group():
    async with asyncio.TaskGroup() as group:
        group.create_task(fail())


async def await_a_cancelled_future():
    future = asyncio.get_running_loop().create_future()
    future.cancel()
    await future


async def test_a_task_is_restarted_after_each_failure_until_it_returns():
    tasks = BackgroundTasks()
    attempts = [fail, await_a_cancelled_future, fail_in_a_task_group, lambda: asyncio.sleep(0)]
    with capture_logs() as lines:
        tasks.start("sweeper", lambda: attempts.pop(0)())
        await until(lambda: not tasks)
    assert not attempts
    assert [(line["event"], line["task"], line["exc_info"]) for line in lines] == [
        ("a background task failed and will be restarted", "sweeper", True)
    ] * 3


async def test_a_stop_waits_for_the_clean_up_and_ends_a_task_whose_clean_up_fails():
    tasks, steps = BackgroundTasks(), []

    async def run():
        steps.append("started")
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)
            steps.append("cleaned up")
            await fail()

    tasks.start("sweeper", run)
    await until(lambda: steps)
    with capture_logs() as lines:
        await tasks.stop()
    assert steps == ["started", "cleaned up"]
    assert [line["event"] for line in lines] == ["a background task failed while it was stopping"]
    assert not tasks
