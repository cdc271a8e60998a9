"""Decisions on the archive. Each request is idempotent, so none needs a request id."""

from typing import Any

from millstream_metadata.commands.archive import check_commit
from millstream_metadata.decisions.decision import ClusterDefaults, Decision
from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as command_pb

COMMITS_PER_REQUEST_MAX = 1000


def bind_archive(image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults) -> Decision:
    """Store the id of the archive's marker, unless another broker was first."""
    if not (body.archive_id.isascii() and body.archive_id.isalnum()):
        raise ServiceError(Reason.INVALID_REQUEST, "archive_id must consist of letters and digits")
    if image.archive.archive_id != body.replaced_id:
        return Decision(pb.ExecuteResponse())
    return Decision(pb.ExecuteResponse(), (command_pb.MetadataCommand(bind_archive=body),))


def commit_pointers(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    """Accept or reject each pointer. A pointer that is already committed counts as accepted."""
    keys = [(commit.pointer.topic_id, commit.pointer.partition) for commit in body.commits]
    if not len(set(keys)) == len(keys) <= COMMITS_PER_REQUEST_MAX:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            f"a request may name at most {COMMITS_PER_REQUEST_MAX} partitions, each only once",
        )
    reply = pb.ExecuteResponse()
    accepted = command_pb.CommitArchivePointers(node_id=body.node_id)
    for key, commit in zip(keys, body.commits, strict=True):
        result = reply.archive_commits.add()
        current = image.archive.pointer(*key)
        if current is not None and current.head == commit.pointer.head:
            continue
        topic = image.topics.get(commit.pointer.topic_id)
        partitions = topic.partitions if topic else ()
        try:
            check_commit(image.archive, topic, partitions, body.node_id, commit)
        except ServiceError as error:
            result.reason, result.message = error.reason, error.message
        else:
            accepted.commits.append(commit)
    if not accepted.commits:
        return Decision(reply)
    return Decision(reply, (command_pb.MetadataCommand(commit_archive_pointers=accepted),))


def forget_deleted_topics(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    """Remove tombstones, if they still exist."""
    if image.archive.deleted_topics.keys().isdisjoint(body.topic_ids):
        return Decision(pb.ExecuteResponse())
    return Decision(pb.ExecuteResponse(), (command_pb.MetadataCommand(forget_deleted_topics=body),))
