"""docs/extending.md lists the source files that a real produce request runs through."""

import asyncio
import gc
import re
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from millstream.v1 import broker_service_pb2 as pb
from tests.fakes.broker_node import BrokerNode, batch_of, produce_request
from tests.fakes.cluster import FakeMetadata
from tests.fakes.held_timers import HELD_S
from tests.waiting import until

ROOT = Path(__file__).resolve().parents[5]
SERVICES = f"{ROOT}/services/millstream_server/"
ASYNCIO = str(Path(asyncio.__file__).parent)
# The test needs the timers of these files. The first sends the high watermark to the follower, and
# the others retry if the follower connects before the leader is ready.
NEEDED_TIMERS = ("/pending_progress.py", "/leader_link.py", "/followed_partition.py")


class Crossed:
    """Notes the files of brokers and storage whose functions are called, in order."""

    def __init__(self) -> None:
        self.files: dict[str, None] = {}
        self.noting = False

    def note(self, frame: Any, event: str, _: object) -> None:
        name = frame.f_code.co_filename
        if self.noting and event == "call" and name.startswith(SERVICES):
            self.files[name.removeprefix(SERVICES)] = None

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Threads are watched that begin meanwhile."""
        before = sys.getprofile()
        threading.setprofile(self.note)
        sys.setprofile(self.note)
        try:
            yield
        finally:
            sys.setprofile(before)
            threading.setprofile(None)


def hold_background_timers(patch: pytest.MonkeyPatch) -> None:
    """Keep the brokers' periodic timers from firing, however long the test takes. Their tasks still
    run, so the trace includes any task that a request wakes."""
    loop = asyncio.get_running_loop()
    call_at = loop.call_at

    def schedule(when: float, *arguments: Any, **options: Any) -> asyncio.TimerHandle:
        caller = sys._getframe(1)
        while caller.f_code.co_filename.startswith(ASYNCIO) and caller.f_back:
            caller = caller.f_back
        file = caller.f_code.co_filename
        if file.startswith(SERVICES) and not file.endswith(NEEDED_TIMERS):
            when += HELD_S
        return call_at(when, *arguments, **options)

    patch.setattr(loop, "call_at", schedule)


def documented() -> list[list[str]]:
    """The files of each step."""
    page = (ROOT / "docs/extending.md").read_text(encoding="utf-8")
    table = page.partition("## Source files of a produce request\n")[2].partition("\n#")[0]
    rows = [line for line in table.splitlines() if line.startswith("| ")][1:]
    return [re.findall(r"`(\w+/[\w/]+\.py)`", row) for row in rows]


@pytest.fixture
def metadata() -> FakeMetadata:
    return FakeMetadata()


async def test_a_produce_request_goes_the_way_that_the_manual_tells(
    metadata: FakeMetadata, tmp_path: Path
) -> None:
    crossed = Crossed()
    gc.collect()  # Finalizing the coroutines of earlier tests would run their files.
    with crossed.watching(), pytest.MonkeyPatch.context() as patch:
        hold_background_timers(patch)
        nodes = [BrokerNode(metadata, tmp_path / str(n), node_id=n) for n in (1, 2)]
        for node in nodes:
            await node.start(epoch=node.node_id)
        topic_id = metadata.create_topic("logs", [1], replicas=[(1, 2)])
        await nodes[0].until_leading("logs")
        call = nodes[0].stub.Produce()
        for sequence in range(3):
            crossed.noting = sequence == 2  # the streams are open by then, and the log exists
            batch = batch_of(b"value", producer_id=7, base_sequence=sequence)
            await call.write(produce_request(topic_id, batch))
            assert (await call.read()).results[0].durability == pb.DURABILITY_REPLICATED_DISK
            await until(lambda: nodes[1].replica("logs").state.high_watermark == sequence + 1)  # noqa: B023
        crossed.noting = False
    call.cancel()
    for node in reversed(nodes):
        await node.stop()
    steps = documented()
    named = [file for step in steps for file in step]
    assert len(named) == len(set(named))
    ours = [file for file in crossed.files if file.startswith(("broker/", "storage/"))]
    assert set(named) == set(ours)
    begins = [ours.index(step[0]) for step in steps]
    assert begins == sorted(begins)
