"""Accounts in simulated time: long-run rates, the advice to rejected calls, and the metrics."""

import asyncio

import pytest
from prometheus_client import CollectorRegistry

from millstream_metadata.security_state import QuotaEntity
from millstream_protocol.errors import ServiceError
from millstream_server.runtime.rpc.account import BYTES_IN, WRITING
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.security.quotas import reports
from millstream_server.security.quotas.accounts import Accounts
from tests.simulation.world.loop import SimLoop

RATE = 50_000


def simulate(scenario):
    """Run ``scenario(account_of)`` with a default quota, and return the registry of metrics."""
    registry = CollectorRegistry()

    async def main():
        accounts = Accounts(registry)
        accounts.update({(QuotaEntity(""), BYTES_IN): RATE})
        await scenario(lambda user: accounts.of(Caller(user, "")))

    SimLoop().run_until_complete(main())
    return registry


async def advice_ms(account, size):
    """Return None if a unary call is admitted, and otherwise its ``retry_after_ms``."""
    try:
        await account.admit(WRITING, size, None)
    except ServiceError as error:
        return error.retry_after_ms
    account.charge(BYTES_IN, size)
    return None


async def stream_message(account, size):
    await account.wait(WRITING)
    account.charge_write(size)


async def unary_call(account, size):
    while True:
        if (delay_ms := await advice_ms(account, size)) is None:
            return
        await asyncio.sleep(delay_ms / 1000)


@pytest.mark.parametrize("send", [stream_message, unary_call])
@pytest.mark.parametrize(("senders", "size"), [(1, 2000), (1, 200_000), (20, 5000), (40, 100_000)])
def test_the_long_run_rate_of_a_greedy_client_is_its_quota(send, senders, size):
    async def scenario(account_of):
        account, left = account_of("greedy"), iter(range(100))

        async def sender():
            for _ in left:
                await send(account, size)

        await asyncio.gather(*(sender() for _ in range(senders)))
        # One second of quota was saved up, and the last request was accepted on credit.
        paid_s = (99 * size - RATE) / RATE
        assert asyncio.get_running_loop().time() == pytest.approx(paid_s, rel=0.02)

    simulate(scenario)


@pytest.mark.parametrize("size", [5_000, 30_000, 170_000, 1_000_000])
@pytest.mark.parametrize(
    ("busy", "light"), [(stream_message, unary_call), (unary_call, stream_message)]
)
def test_streams_and_unary_calls_of_one_user_do_not_starve_each_other(busy, light, size):
    async def scenario(account_of):
        account = account_of("shared")

        async def sender():
            while True:
                await busy(account, size)

        senders = [asyncio.create_task(sender()) for _ in range(30)]
        for _ in range(5):
            await asyncio.sleep(7.3)
            async with asyncio.timeout(3 * size / RATE + 1):
                await light(account, 100)
        for task in senders:
            task.cancel()
        await asyncio.wait(senders)

    simulate(scenario)


def test_rejected_calls_are_told_to_return_one_after_another():
    async def scenario(account_of):
        account = account_of("greedy")
        account.charge(BYTES_IN, 4 * RATE)
        advice = await asyncio.gather(*(advice_ms(account, RATE) for _ in range(6)))
        assert advice == [2000, 3000, 4000, 5000, 5000, 5000]

    simulate(scenario)


def test_the_metrics_count_waiting_time_and_rejections_for_a_limited_number_of_users(monkeypatch):
    monkeypatch.setattr(reports, "USERS_MAX", 1)

    async def scenario(account_of):
        for user in ("ann", "bob", "eve"):
            account = account_of(user)
            account.charge(BYTES_IN, 4 * RATE)
            assert await advice_ms(account, 1)
            await account.wait(WRITING)

    value = simulate(scenario).get_sample_value
    for user, count in (("ann", 1), (reports.OTHERS, 2)):
        labels = {"quota": BYTES_IN, "user": user}
        assert value("millstream_quota_rejections_total", labels) == count
        assert value("millstream_quota_throttled_seconds_total", labels) == pytest.approx(3 * count)
