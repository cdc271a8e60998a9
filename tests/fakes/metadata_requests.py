"""Requests executed on an image as the active controller does: decided, then applied."""

from millstream_metadata.commands.apply import apply_entry, encode_entry
from millstream_metadata.decisions.decide import decide
from millstream_metadata.decisions.decision import ClusterDefaults
from millstream_metadata.decisions.replica_logs import ReplicaLogs
from millstream_metadata.image import Image
from millstream_protocol.v1 import controller_service_pb2 as pb

NEW_TOPIC_ID = b"new topic's id.."


def execute(
    image: Image,
    request: pb.ExecuteRequest,
    *,
    defaults: ClusterDefaults | None = None,
    topic_id: bytes = NEW_TOPIC_ID,
    logs: ReplicaLogs | None = None,
) -> tuple[Image, pb.ExecuteResponse]:
    """Return the image after a request, and the response. Raises ServiceError. By default, every
    broker reports empty logs."""
    logs = logs or ReplicaLogs(image, {node_id: {} for node_id in image.nodes})
    decision = decide(
        image, request, topic_id=topic_id, defaults=defaults or ClusterDefaults(), logs=logs
    )
    if not decision.commands:
        return image, decision.reply
    entry = encode_entry(
        list(decision.commands),
        controller_epoch=image.controller_epoch,
        request_id=decision.request_id,
        reply=decision.reply.SerializeToString(),
    )
    applied = apply_entry(image, entry)
    assert not applied.result.reason, applied.result
    return applied.image, pb.ExecuteResponse.FromString(applied.result.reply)
