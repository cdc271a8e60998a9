"""An erasure's plan has the values that the alert topics have copied from erased lines."""

from types import SimpleNamespace

from msgspec.structs import replace

from millstream_metadata.image import ALERT_HISTORY_TOPIC, ALERT_STATE_TOPIC
from millstream_protocol.v1 import broker_erasure_service_pb2 as pb
from millstream_server.erasure.broker.alert_copies import find_alert_copies


async def test_the_copies_in_the_state_and_in_the_history_add_up(metadata):
    found = {
        ALERT_STATE_TOPIC: pb.FindAlertCopiesResponse(count=2, similar_fields=["user"]),
        ALERT_HISTORY_TOPIC: pb.FindAlertCopiesResponse(count=3, history_end_offset=7),
    }
    for name in found:
        metadata.create_topic(name, [1])
        metadata.put_topic(replace(metadata.image.topic(name), internal=True))

    async def call_leader(topic, *_):
        return found[topic]

    context = SimpleNamespace(image=metadata.image, call_leader=call_leader)
    copies = await find_alert_copies(context, pb.FindAlertCopiesRequest())
    assert (copies.count, copies.similar_fields, copies.history_end_offset) == (5, ["user"], 7)
