"""Keeps a new cluster from storing records before its policies exist. No I/O.

Without a topic there is no append, so this covers every sender at no cost for the appends.
"""

from millstream_metadata.image import INTERNAL_TOPICS, Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.controller_service_pb2 import ExecuteRequest


def check_first_policy(request: ExecuteRequest, image: Image) -> None:
    """Raise a retriable ServiceError if a write would create the first topic before any policy."""
    if _creates_topic(request) and not image.catalog.policies and _has_no_topics(image):
        raise ServiceError(
            Reason.UNAVAILABLE,
            "this cluster creates no topic until it has a policy, because policies.await.enable is "
            "set; with the Helm chart, read the log of the provisioning Job",
            indeterminate=False,
        )


def _has_no_topics(image: Image) -> bool:
    return all(name in INTERNAL_TOPICS for name in image.topic_ids)


def _creates_topic(request: ExecuteRequest) -> bool:
    match request.WhichOneof("kind"):
        case "auto_create_topic":
            return True
        case "create_topic":
            return not request.create_topic.validate_only
        case "create_assigned_topic":
            return not request.create_assigned_topic.request.validate_only
        case "topic_batch":
            return any(map(_creates_topic, request.topic_batch.writes))
        case _:
            return False
