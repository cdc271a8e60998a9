"""A broker's metadata writes about the archive.

Each function returns once the node's own image shows the result. If it raises ServiceError, the
outcome is unknown, and the same call can safely be retried.
"""

from collections.abc import Iterable, Sequence

from msgspec import Struct

from millstream_metadata.archive import ArchivePointer
from millstream_metadata.decisions.archive import COMMITS_PER_REQUEST_MAX
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as command_pb
from millstream_server.cluster.metadata_plane import MetadataPlane


class PointerCommit(Struct, frozen=True):
    """A partition's next pointer. ``ArchivePointerCommit`` documents the fields."""

    topic_id: bytes
    partition: int
    previous_head: str
    pointer: ArchivePointer
    resumes: bool = False
    archive_id: str = ""


async def bind_archive(plane: MetadataPlane, archive_id: str, replaced_id: str = "") -> str:
    """Propose the id of a new marker, and return the cluster's id. The first proposal wins."""
    binding = command_pb.BindArchive(archive_id=archive_id, replaced_id=replaced_id)
    await execute_and_wait(plane, pb.ExecuteRequest(bind_archive=binding))
    return plane.image.archive.archive_id


async def commit_pointers(
    plane: MetadataPlane, node_id: int, commits: Sequence[PointerCommit]
) -> list[ServiceError | None]:
    """Commit pointers, and return None or the rejection for each.

    A rejection is no evidence that the objects are unused: an earlier attempt may have succeeded,
    and the next leader may have built on it.
    """
    errors: list[ServiceError | None] = []
    for first in range(0, len(commits), COMMITS_PER_REQUEST_MAX):
        batch = command_pb.CommitArchivePointers(node_id=node_id)
        for commit in commits[first : first + COMMITS_PER_REQUEST_MAX]:
            batch.commits.add(
                pointer=commit.pointer.record(commit.topic_id, commit.partition),
                previous_head=commit.previous_head,
                resumes=commit.resumes,
                archive_id=commit.archive_id,
            )
        response = await execute_and_wait(plane, pb.ExecuteRequest(commit_archive_pointers=batch))
        errors += [
            ServiceError(Reason(result.reason), result.message) if result.reason else None
            for result in response.archive_commits
        ]
    return errors


async def forget_deleted_topics(plane: MetadataPlane, topic_ids: Iterable[bytes]) -> None:
    """Remove the tombstones of topics that have no objects left."""
    topics = command_pb.ForgetDeletedTopics(topic_ids=topic_ids)
    await execute_and_wait(plane, pb.ExecuteRequest(forget_deleted_topics=topics))


async def execute_and_wait(plane: MetadataPlane, request: pb.ExecuteRequest) -> pb.ExecuteResponse:
    """Execute a write, and wait until the node's own image shows it."""
    response = await plane.execute(request)
    await plane.wait_for_version(response.version)
    return response
