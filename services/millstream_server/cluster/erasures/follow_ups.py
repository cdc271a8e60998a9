"""A follow-up is a second erasure, which removes the first one's values from the alert topics."""

from hashlib import blake2b

from millstream_metadata.backups import unreported_brokers
from millstream_metadata.image import Image
from millstream_protocol.v1.backup_metadata_pb2 import Erasure


def follow_up_id(erasure_id: bytes) -> bytes:
    """Return the id of an erasure's follow-up."""
    return blake2b(erasure_id, digest_size=len(erasure_id)).digest()


def awaiting_follow_ups(image: Image) -> list[Erasure]:
    """Return the erasures whose follow-ups are needed, but have not begun."""
    erasures = image.backups.erasures.values()
    begun = {erasure.erasure_id for erasure in erasures}
    return [
        erasure
        for erasure in erasures
        if erasure.has_alert_copies and follow_up_id(erasure.erasure_id) not in begun
    ]


def may_be_served(erasure: Erasure, image: Image) -> bool:
    """Return True while a running broker may still return erased lines to the evaluator."""
    waiting = unreported_brokers(erasure, image.nodes) if erasure.pass_number == 1 else []
    return any(not image.nodes[node_id].fenced for node_id in waiting)
