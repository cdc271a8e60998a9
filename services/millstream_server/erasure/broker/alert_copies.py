"""Asks the leaders of the alert topics for the values that they have from erased lines."""

from millstream_metadata.image import ALERT_HISTORY_TOPIC, ALERT_STATE_TOPIC, Image
from millstream_protocol.v1 import broker_erasure_service_pb2 as pb
from millstream_server.erasure.broker.context import ErasureContext

_SCAN_S = 600.0


def alert_topics(image: Image) -> list[str]:
    """Return the alert topics that exist. The state comes first, because it feeds the history."""
    topics = map(image.topic, (ALERT_STATE_TOPIC, ALERT_HISTORY_TOPIC))
    return [topic.name for topic in topics if topic is not None and topic.internal]


async def find_alert_copies(
    context: ErasureContext, request: pb.FindAlertCopiesRequest
) -> pb.FindAlertCopiesResponse:
    """Return the copies in both topics. Raises ServiceError."""
    copies = pb.FindAlertCopiesResponse()
    for topic in alert_topics(context.image):
        request.topic = topic
        found = await context.call_leader(topic, 0, "FindAlertCopies", request, _SCAN_S)
        found.count += copies.count
        copies.MergeFrom(found)
    return copies


async def store_note(context: ErasureContext, request: pb.FindAlertCopiesRequest) -> bool:
    """Ask the evaluator to store a note, and return True if it has. Raises ServiceError."""
    if ALERT_STATE_TOPIC not in alert_topics(context.image):
        return False
    request.topic = ALERT_STATE_TOPIC
    response: pb.FindAlertCopiesResponse = await context.call_leader(
        ALERT_STATE_TOPIC, 0, "FindAlertCopies", request, _SCAN_S
    )
    return response.is_noted
