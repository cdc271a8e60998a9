"""A node warns when other nodes lack one of its named listeners."""

import asyncio
from unittest.mock import Mock

from msgspec.structs import replace
from structlog.testing import capture_logs

from millstream_metadata.delta import delta_between
from millstream_metadata.image import EMPTY_IMAGE, NamedListener
from millstream_server.cluster.serving.listener_warnings import ListenerWarnings, find_gaps
from tests import waiting
from tests.fakes.metadata_images import after, fence, image_with

OWN = (NamedListener("EXTERNAL", "one", 1, "one", 2),)


def image_of(**listeners):
    image = image_with(1, 2)
    nodes = {
        node_id: replace(node, listeners=listeners.get(f"node{node_id}", ()))
        for node_id, node in image.nodes.items()
    }
    return replace(image, nodes=nodes)


def test_a_gap_names_the_node_and_the_settings_that_lack_the_listener():
    def problems(image):
        return [gap.problem for gap in find_gaps(image, OWN)]

    lacking = image_of(node1=OWN)
    (problem,) = problems(lacking)
    assert "node 2 lacks the listener: add EXTERNAL to its listeners and kafka.listener" in problem
    (problem,) = problems(image_of(node1=OWN, node2=(NamedListener("EXTERNAL", "two", 1),)))
    assert "to its kafka.listener," in problem
    assert problems(after(lacking, fence(lacking, 2))) == []
    assert problems(image_of(node1=OWN, node2=OWN)) == []


async def test_a_gap_is_logged_once_and_only_if_it_lasts():
    plane = Mock(image=EMPTY_IMAGE)
    warnings = ListenerWarnings(plane, OWN, settling_s=0)
    (note,) = plane.subscribe.call_args.args

    def change_to(image):
        previous, plane.image = plane.image, image
        note(delta_between(previous, image))

    with capture_logs() as lines:
        change_to(image_of(node1=OWN))
        await waiting.until(lambda: bool(lines))
        change_to(image_of(node1=OWN))
        await asyncio.sleep(0.01)
    warnings.stop()
    assert [line["problem"][:12] for line in lines] == ["node 2 lacks"]
