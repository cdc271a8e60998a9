"""How the time of an event loop is divided among clients. The budget's clock is manual."""

import asyncio
from collections import Counter
from functools import partial

import pytest

from millstream_server.runtime.transport.client_tasks import (
    start_client_task,
    start_subtask,
    time_is_up,
    yield_time_slice,
)
from tests.fakes.time_budget import ManualBudget
from tests.waiting import until


@pytest.fixture
def budget():
    return ManualBudget()


async def test_work_runs_at_once_until_the_budget_is_used_up(budget):
    share, done = budget.new_share(), []
    for number in range(5):
        share.run(lambda number=number: (budget.spend(4), done.append(number)))
    assert done == [0, 1, 2]
    await until(lambda: not budget.behind)
    assert done == [0, 1, 2, 3, 4]


@pytest.mark.parametrize("clients", [1, 30, 1_000])
async def test_other_work_waits_for_one_budget_however_many_clients_are_busy(budget, clients):
    stop, gaps_ms = budget.keep_busy(clients), set()
    while budget.now_s < 0.1:
        before_s = budget.now_s
        await asyncio.sleep(0)
        gaps_ms.add(round(1000 * (budget.now_s - before_s)))
    stop()
    assert 10 <= max(gaps_ms) <= 11
    assert budget.overloaded_s > 0.05


async def test_other_work_of_several_steps_waits_for_only_one_round(budget):
    stop, waits_ms = budget.keep_busy(30), []
    for _ in range(10):
        before_s = budget.now_s
        for _ in range(4):
            await asyncio.sleep(0)
        waits_ms.append(round(1000 * (budget.now_s - before_s)))
        await until(lambda before_s=before_s: budget.now_s > before_s)
    stop()
    assert max(waits_ms) <= 11


async def test_other_work_that_never_ends_leaves_time_for_clients(budget):
    share, done = budget.new_share(), []
    for _ in range(3):
        share.queue(lambda: (budget.spend(10), done.append(budget.now_s)))
    while len(done) < 3:
        budget.spend(10)
        await asyncio.sleep(0)
    assert done[2] - done[1] <= 0.031


async def test_clients_get_equal_time_whatever_their_jobs_cost(budget):
    used_ms = Counter()
    for name, ms in (("cheap", 0.5), ("costly", 4)):
        share = budget.new_share()
        for _ in range(400):
            share.queue(lambda name=name, ms=ms: (budget.spend(ms), used_ms.update({name: ms})))
    await until(lambda: used_ms["cheap"] >= 50)
    assert abs(min(used_ms["costly"], 200) - used_ms["cheap"]) <= 4


async def test_all_steps_of_a_light_client_run_ahead_of_busy_clients(budget):
    light, stop = budget.new_share(), budget.keep_busy(20)
    await until(lambda: budget.now_s > 0.3)

    async def request():
        began_s = budget.now_s
        for _ in range(5):
            budget.spend(1)
            await yield_time_slice()
        return budget.now_s - began_s

    assert await start_client_task(light, request()) == pytest.approx(0.005)
    stop()


async def test_a_turn_runs_the_short_jobs_of_one_client_together(budget):
    order = []
    for name in "ab":
        share = budget.new_share()
        for _ in range(6):
            share.queue(lambda name=name: (budget.spend(0.4), order.append(name)))
    await until(lambda: not budget.behind)
    assert "".join(order) == "aaabbbaaabbb"


async def test_a_client_with_one_job_at_a_time_is_charged_less(budget):
    single, double = budget.new_share(), budget.new_share()
    single.queue(lambda: budget.spend(0.8))
    for _ in range(2):
        double.queue(lambda: budget.spend(0.4))
    await until(lambda: not budget.behind)
    assert 4 * single.used_s == pytest.approx(double.used_s)


@pytest.mark.parametrize("steps_ms", [(0.4, 0.4), (1.1, 0.1), (0.1, 1.1, 0.1)])
async def test_a_single_request_is_charged_less_however_its_steps_fall_into_turns(budget, steps_ms):
    async def request():
        for ms in steps_ms:
            await yield_time_slice()
            budget.spend(ms)

    share = budget.new_share()
    await start_client_task(share, request())
    assert 4000 * share.used_s == pytest.approx(sum(steps_ms))


async def test_a_new_client_does_not_start_at_a_client_that_was_served_early(budget):
    ahead, busy = budget.new_share(), [budget.new_share() for _ in range(100)]
    for _ in range(3):
        ahead.queue(lambda: budget.spend(4))
    await until(lambda: not budget.behind)
    for share in busy * 20:
        share.queue(lambda: budget.spend(0.5))
    await until(lambda: budget.now_s > 0.3)

    async def request():
        return budget.now_s

    # The busy clients need another 0.5 s to use as much time as the first.
    began_s = budget.now_s
    assert await start_client_task(budget.new_share(), request()) - began_s < 0.11


async def test_work_that_waited_for_its_expected_time_runs_its_steps_together(budget):
    order = []

    def step(share, name, left):
        budget.spend(1)
        order.append(name)
        if left:
            share.queue(lambda: step(share, name, left - 1))

    for name, steps in (("a", 3), ("b", 3), ("c", 1)):
        share = budget.new_share()
        share.queue(partial(step, share, name, steps - 1), new=True, expected_s=0.001 * steps)
    await until(lambda: not budget.behind)
    assert "".join(order) == "caaabbb"


@pytest.mark.parametrize("is_stated_at_the_start", [True, False])
async def test_few_tasks_with_an_expected_time_are_in_progress_at_once(
    budget, is_stated_at_the_start
):
    in_progress, counts = set(), []

    async def request(number):
        if not is_stated_at_the_start:
            await yield_time_slice(expected_s=0.01)
        in_progress.add(number)
        counts.append(len(in_progress))
        for _ in range(3):
            budget.spend(1)
            await asyncio.sleep(0)
        in_progress.remove(number)

    budget.fall_behind()
    stop, expected_s = budget.keep_busy(), 0.01 if is_stated_at_the_start else 0.0
    await asyncio.gather(
        *(
            start_client_task(budget.new_share(), request(number), expected_s=expected_s)
            for number in range(100)
        )
    )
    stop()
    assert max(counts) < 30


async def test_a_client_that_expects_far_too_much_time_keeps_its_share(budget):
    stop, count = budget.keep_busy(20), 0

    async def work():
        nonlocal count
        while budget.now_s < 2.1:
            await yield_time_slice(expected_s=1.0)
            budget.spend(4)
            count += 1

    await start_client_task(budget.new_share(), work())
    stop()
    assert 4 * count >= 90  # Its share is 100 ms.


async def test_a_client_beyond_its_share_does_not_wait_for_a_whole_burst_of_every_other(budget):
    def burst(share, steps=4):
        share.queue(partial(step, share, steps), new=True, expected_s=0.001 * steps)

    def step(share, left):
        budget.spend(1)
        if left > 1:
            share.queue(partial(step, share, left - 1))
        elif not light.done():
            asyncio.get_running_loop().call_soon(burst, share)

    async def requests():
        waits_s = []
        while budget.now_s < 1.5:
            budget.spend(2)
            began_s = budget.now_s
            await asyncio.sleep(0)
            waits_s.append(budget.now_s - began_s)
        return waits_s

    for _ in range(100):
        burst(budget.new_share())
    light = start_client_task(budget.new_share(), requests())
    # The bursts of all other clients take 0.4 s.
    assert max(await light) < 0.15


async def test_urgent_clients_go_first_but_leave_time_for_the_others(budget):
    order = []
    for name in ("ordinary", "urgent"):
        share = budget.new_share(urgent=name == "urgent")
        for _ in range(20):
            share.queue(lambda name=name: (budget.spend(2), order.append(name)))
    await until(lambda: not budget.behind)
    assert order[:5] == ["urgent"] * 4 + ["ordinary"]


async def test_an_urgent_job_that_takes_a_whole_round_does_not_starve_the_others(budget):
    stop, done = budget.keep_busy(ms=50, urgent=True), asyncio.Event()
    budget.new_share().queue(done.set)
    assert await done.wait()
    stop()


async def test_requests_in_progress_finish_before_many_new_ones_begin(budget):
    share, in_progress, counts, order = budget.new_share(), set(), [], []

    async def request(number):
        order.append(number)
        in_progress.add(number)
        counts.append(len(in_progress))
        await yield_time_slice()
        in_progress.remove(number)

    budget.fall_behind()
    stop = budget.keep_busy()
    await asyncio.gather(*(start_client_task(share, request(number)) for number in range(50)))
    stop()
    assert order == list(range(50))
    assert max(counts) <= 2


async def test_a_job_that_fails_is_reported_and_the_round_continues(budget):
    reports, done = [], asyncio.Event()
    asyncio.get_running_loop().set_exception_handler(lambda _, report: reports.append(report))
    share = budget.new_share()
    share.queue(lambda: 1 / 0)
    share.queue(done.set)
    await done.wait()
    assert [type(report["exception"]) for report in reports] == [ZeroDivisionError]


async def test_a_subtask_that_never_waits_gives_way_when_its_time_is_up(budget):
    async def loop():
        for _ in range(50):
            budget.spend(1)
            if time_is_up():
                await yield_time_slice()

    async def handler():
        await start_subtask(loop())

    task, seen_ms = start_client_task(budget.new_share(), handler()), set()
    while not task.done():
        seen_ms.add(round(1000 * budget.now_s))
        await asyncio.sleep(0)
    assert len(seen_ms) >= 5


async def test_a_task_that_waits_for_its_turn_can_be_cancelled_and_can_time_out(budget):
    stop = budget.keep_busy(5)

    async def endless(timeout_s):
        async with asyncio.timeout(timeout_s):
            while True:
                budget.spend(1)
                await yield_time_slice()

    cancelled, timed = (start_client_task(budget.new_share(), endless(s)) for s in (None, 0.01))
    with pytest.raises(TimeoutError):
        await timed
    cancelled.cancel()
    with pytest.raises(asyncio.CancelledError):
        await cancelled
    stop()


async def test_a_task_without_a_client_is_not_limited():
    async def work():
        await yield_time_slice()
        return time_is_up()

    assert await start_subtask(work()) is False
