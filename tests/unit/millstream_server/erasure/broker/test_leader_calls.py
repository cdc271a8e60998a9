"""An erasure's scan follows the leader of its partition."""

from random import Random
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.erasure.broker import context
from tests.fakes.erasure_images import IMAGE, LOGS
from tests.fakes.manual_clock import ManualClock

FAILOVER_MS = 10_000


@pytest.fixture(autouse=True)
def no_pauses(monkeypatch):
    monkeypatch.setattr(context, "_RETRY_S", 0)


async def scan(failing_epochs):
    """Run a scan that takes as long as a failover may, and fails once in each of these epochs."""
    clock = ManualClock()
    routing = SimpleNamespace(image=IMAGE, node_id=1, topic=IMAGE.topic, leader=lambda *_: 1)

    async def serve(method, request):
        clock.advance(FAILOVER_MS)
        if not failing_epochs:
            return "matches"
        partition = replace(IMAGE.partition(LOGS, 0), leader_epoch=failing_epochs.pop(0))
        topic = replace(IMAGE.topics[LOGS], partitions=(partition,))
        routing.image = replace(IMAGE, topics={LOGS: topic})
        raise ServiceError(Reason.NOT_LEADER, "the leader changed")

    broker = SimpleNamespace(clock=clock, config=SimpleNamespace(search_failover_ms=FAILOVER_MS))
    calls = context.ErasureContext(SimpleNamespace(context=broker), routing, None, Random(0), serve)
    return await calls.call_leader("logs", 0, "FindMatches", None)


async def test_a_scan_survives_a_failover_and_the_return_of_the_preferred_leader():
    assert await scan([1, 2]) == "matches"


@pytest.mark.parametrize("epochs", [(1, 1), range(100)], ids=["no election", "endless elections"])
async def test_a_scan_does_not_wait_for_a_leader_forever(epochs):
    with pytest.raises(ServiceError, match="the leader changed"):
        await scan(list(epochs))
