"""The controller raises the metadata version only on current reports from all members."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from millstream_metadata.commands.apply import encode_entry
from millstream_metadata.decisions.version import VersionLimit, own_report
from millstream_metadata.image_codec import encode_image
from millstream_metadata.metadata_version import LATEST_VERSION, OLDEST_VERSION
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.metadata_command_pb2 import MetadataVersionReport
from tests.fakes import metadata_images as images
from tests.fakes.controller_bench import ControllerBench
from tests.waiting import until

NEW = own_report(0)
OLD = MetadataVersionReport(supported=OLDEST_VERSION)


@pytest.fixture
async def bench() -> AsyncIterator[ControllerBench]:
    """A single voter that has raised version 1 to 17, with brokers 2 and 3, which are down."""
    made = ControllerBench(voters=((1, "127.0.0.1:1"),), metadata_version_check_interval_ms=1)
    image = images.image_with(2, 3)
    image = images.after(image, images.fence(image, 2), images.fence(image, 3))
    made.consensus.restore(encode_image(image))
    await made.app.start()
    await made.active()
    yield made
    await made.app.stop()


async def assert_held_back_by(bench: ControllerBench, limit: VersionLimit) -> None:
    assert bench.controller.version_limits() == [limit]
    with pytest.raises(ServiceError, match=str(limit)):
        await bench.controller.commit([images.raise_version(bench.controller.image)])
    assert bench.registry.get_sample_value("millstream_metadata_version") == limit.version
    labels = {"node_id": str(limit.node_id), "cause": limit.cause}
    assert bench.registry.get_sample_value("millstream_metadata_version_limit", labels) == 17


async def test_a_node_that_is_rolled_back_holds_the_version_back(bench: ControllerBench) -> None:
    stream, _ = await bench.register(2, metadata_versions=NEW)
    bench.liveness.closed(stream, by_node=True)
    await bench.register(3, metadata_versions=NEW)
    await assert_held_back_by(bench, VersionLimit(2, OLDEST_VERSION, "disconnected"))
    await bench.register(2, incarnation_id=b"o" * 16, metadata_versions=OLD)
    await assert_held_back_by(bench, VersionLimit(2, OLDEST_VERSION, "software"))
    await bench.register(2, incarnation_id=b"h" * 16, metadata_versions=own_report(OLDEST_VERSION))
    await assert_held_back_by(bench, VersionLimit(2, OLDEST_VERSION, "setting"))
    await bench.register(2, incarnation_id=b"n" * 16, metadata_versions=NEW)
    await until(lambda: bench.controller.image.metadata_version == LATEST_VERSION)
    assert bench.controller.version_limits() == []


async def test_reports_do_not_survive_a_controller_failover(bench: ControllerBench) -> None:
    await bench.register(2, metadata_versions=NEW)
    bench.consensus.depose()
    bench.consensus.lead()
    await bench.active()
    await bench.register(3, metadata_versions=NEW)
    await assert_held_back_by(bench, VersionLimit(2, OLDEST_VERSION, "disconnected"))
    await bench.register(2, metadata_versions=NEW)
    await until(lambda: bench.controller.image.metadata_version == LATEST_VERSION)


async def test_a_registration_that_a_raise_overtakes_is_decided_again(
    bench: ControllerBench,
) -> None:
    new = asyncio.create_task(bench.register(4, metadata_versions=NEW))
    old = asyncio.create_task(bench.register(5, metadata_versions=OLD))
    await asyncio.sleep(0)  # both are decided, but not committed
    image = bench.controller.image
    bench.consensus.commit_from_elsewhere(
        encode_entry([images.raise_version(image)], controller_epoch=image.controller_epoch)
    )
    await new
    with pytest.raises(ServiceError, match="upgrade the node"):
        await old
    assert bench.controller.image.nodes.keys() == {2, 3, 4}
