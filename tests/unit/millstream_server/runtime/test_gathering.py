"""The requests of quiet senders wait for each other, and no other request waits."""

import asyncio
import math

import pytest

from millstream_server.runtime.rpc.gathering import Gathering
from millstream_server.runtime.rpc.gathering_rules import Sender, WaitRules

NOW_S = 100.0


def idle(seconds):
    return Sender(ended_s=NOW_S - seconds)


@pytest.mark.parametrize(
    ("idle_s", "timeout_s", "wait_s"), [(0.04, None, 0.01), (60, None, 0.05), (60, 0.08, 0.02)]
)
def test_a_wait_is_a_quarter_of_the_idle_time_and_the_timeout_up_to_the_limit(
    idle_s, timeout_s, wait_s
):
    rules = WaitRules(0.05)
    assert rules.joins(idle(60), 100, None, NOW_S)
    assert rules.joins(idle(idle_s), 100, timeout_s, NOW_S)
    assert rules.joins(idle(60), 100, None, NOW_S + 0.001)
    assert rules.due_s == pytest.approx(NOW_S + wait_s)


@pytest.mark.parametrize(
    ("limit_s", "sender", "size_bytes"),
    [
        pytest.param(0.05, idle(0.005), 100, id="back to back"),
        pytest.param(0.05, Sender(), 100, id="new connection"),
        pytest.param(0.05, Sender(open_count=1, ended_s=0), 100, id="concurrent"),
        pytest.param(0.05, idle(60), 100_000, id="large"),
        pytest.param(0, idle(60), 100, id="turned off"),
    ],
)
def test_a_request_that_would_lose_by_waiting_runs_at_once(limit_s, sender, size_bytes):
    rules = WaitRules(limit_s)
    assert not rules.joins(sender, size_bytes, None, NOW_S)
    assert rules.due_s == math.inf


def test_enough_requests_end_their_wait():
    rules = WaitRules(0.05)
    for _ in range(32):
        assert rules.due_s > NOW_S
        assert rules.joins(idle(60), 100, None, NOW_S)
    assert rules.due_s == NOW_S


def test_a_busy_sender_that_takes_turns_among_connections_keeps_its_throughput():
    rules = WaitRules(0.05)
    pool = [Sender() for _ in range(8)]
    now_s = 0.0
    for sender in pool * 100:
        if rules.joins(sender, 100, None, now_s):
            now_s = rules.due_s
            rules.end_wait()
        now_s += 0.002
        sender.ended_s = now_s
    assert 1.6 < now_s < 1.6 * 1.25


class Node:
    """Its senders ``a`` and ``b`` have been idle for an hour, and would wait for 15 minutes."""

    def __init__(self):
        self.gathering = Gathering(3_600_000)
        self.begun = []
        for peer in "ab":
            self.gathering._senders[peer].ended_s = asyncio.get_running_loop().time() - 3600

    async def send(self, peer, name):
        async def serve():
            self.begun.append(name)
            await asyncio.sleep(0)
            return name

        task = asyncio.create_task(self.gathering.run(peer, 100, None, serve))
        for _ in range(3):
            await asyncio.sleep(0)
        return task


async def test_a_second_request_of_a_connection_ends_the_wait_and_follows_the_first():
    node = Node()
    calls = [await node.send("a", "a1"), await node.send("b", "b1"), await node.send("c", "c1")]
    assert node.begun == ["c1"]
    await asyncio.gather(*calls, await node.send("a", "a2"))
    assert node.begun == ["c1", "a1", "b1", "a2"]


async def test_a_cancelled_request_still_begins_and_leaves_the_others_waiting():
    node = Node()
    cancelled, other = await node.send("a", "a1"), await node.send("b", "b1")
    cancelled.cancel()
    with pytest.raises(asyncio.CancelledError):
        await cancelled
    assert node.begun == ["a1"]
    node.gathering.stop()
    assert await other == "b1"


async def test_stopping_releases_the_waiting_requests_and_lets_no_other_wait():
    node = Node()
    waiting = await node.send("a", "a1")
    node.gathering.stop()
    assert await waiting == "a1"
    assert await (await node.send("b", "b1")) == "b1"


async def test_a_new_connection_does_not_inherit_the_idle_time_of_its_address():
    node = Node()
    node.gathering.disconnected("a")
    assert await (await node.send("a", "a1")) == "a1"
