"""The controller stores the named listeners of a node as soon as the metadata version allows it."""

import pytest

from millstream_metadata.decisions.nodes import decide_listeners
from millstream_metadata.decisions.version import own_report
from millstream_metadata.image import NamedListener
from millstream_metadata.image_codec import decode_image, encode_image, listener_records
from millstream_protocol.v1 import controller_service_pb2 as pb
from tests.fakes import metadata_images as images
from tests.fakes.controller_bench import ControllerBench

LISTENERS = (NamedListener("EXTERNAL", "a", 1, "b", 2), NamedListener("KAFKA", "", 0, "c", 3))
FIELDS = {"listeners": listener_records(LISTENERS), "metadata_versions": own_report(0)}


@pytest.fixture
async def bench():
    made = ControllerBench(voters=((1, "127.0.0.1:1"),))
    await made.app.start()
    await made.active()
    yield made
    await made.app.stop()


async def test_listeners_appear_with_the_first_heartbeat(bench):
    stream, registered = await bench.register(2, **FIELDS)
    await bench.beat(stream, registered.version)
    image = bench.controller.image
    assert (image.nodes[2].listeners, image.nodes[2].epoch) == (LISTENERS, registered.node_epoch)
    assert decode_image(encode_image(image)) == image

    await bench.beat(stream, registered.version)
    assert bench.controller.image.version == image.version, "an idle node writes nothing"


async def test_each_registration_replaces_the_listeners_of_the_previous_process(bench):
    stream, _ = await bench.register(2, **FIELDS)
    assert bench.controller.image.nodes[2].listeners == LISTENERS
    bench.liveness.closed(stream, by_node=True)
    await bench.register(2, incarnation_id=b"n" * 16)
    assert bench.controller.image.nodes[2].listeners == ()


def test_the_listeners_of_a_replaced_process_are_rejected():
    image = images.image_with(2)
    image = images.after(image, images.raise_version(image))
    earlier = pb.Registration(node_id=2, incarnation_id=b"e" * 16, **FIELDS)
    applied = images.apply(image, *decide_listeners(image, earlier))
    assert (applied.result.reason, applied.image) == ("STALE_NODE_EPOCH", image)
