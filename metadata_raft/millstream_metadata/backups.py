"""Checks of an image that backups, restores and erasures share."""

from collections.abc import Mapping

from millstream_metadata.image import Image, NodeState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import backup_metadata_pb2 as pb


def unreported_brokers(erasure: pb.Erasure, nodes: Mapping[int, NodeState]) -> list[int]:
    """Return the brokers that must still finish the current pass. Brokers without a replica count
    too, because they may have the files of a former replica."""
    if erasure.are_replicas_clean:
        return []
    brokers = {node_id for node_id, node in nodes.items() if "broker" in node.roles}
    return sorted(brokers.difference(erasure.reported_node_ids))


def check_imported(image: Image, *, restores: bool) -> None:
    """Raise a retriable ServiceError while the cluster lacks the users, ACLs or topics of its
    backup. ``restores`` is True on a node with ``restore.from``."""
    if image.awaits_import if restores else image.backups.is_importing:
        raise ServiceError(
            Reason.UNAVAILABLE,
            "the cluster is being restored from a backup; if this lasts, see the controller's log",
            indeterminate=False,
        )
