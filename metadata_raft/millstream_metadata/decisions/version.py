"""Decides when the metadata version is raised, and which commands may be proposed until then.

The *members* of a cluster are all voters, learners and registered nodes, including those that
are down or fenced. A member's report counts only while its connection to the active controller is
open, because a node that has stopped may return with an older release. Reports are never stored, so
they add nothing to the log or to snapshots that an older node would drop.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Literal

from msgspec import Struct

from millstream_metadata.image import Image
from millstream_metadata.metadata_version import (
    COMMAND_VERSIONS,
    FIRST_VERSION,
    LATEST_VERSION,
    OLDEST_VERSION,
)
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import metadata_command_pb2 as pb

Cause = Literal["disconnected", "software", "setting"]
#: The reports of the connected nodes, by node id.
Reports = Mapping[int, pb.MetadataVersionReport]


class VersionLimit(Struct, frozen=True, order=True):
    """The highest metadata version that one member allows, and the cause of that limit."""

    node_id: int
    version: int
    cause: Cause

    def __str__(self) -> str:
        if self.cause == "disconnected":
            return f"node {self.node_id} is not connected to the controller"
        if self.cause == "setting":
            return f"node {self.node_id} has metadata.version.max={self.version}"
        return f"node {self.node_id} runs a release that supports only version {self.version}"


def own_report(configured_max: int) -> pb.MetadataVersionReport:
    """The report of a node that runs this software with this ``metadata.version.max``."""
    return pb.MetadataVersionReport(supported=LATEST_VERSION, configured_max=configured_max)


def allowed_version(report: pb.MetadataVersionReport) -> int:
    """The highest metadata version that both the release and the settings of a node allow."""
    return min(report.supported, report.configured_max or report.supported)


def version_limits(
    image: Image, voter_ids: Iterable[int], voters: Reports, sessions: Reports
) -> list[VersionLimit]:
    """The members that keep the cluster below ``LATEST_VERSION``, sorted by node id.

    ``voters`` has the reports from Raft connections. ``sessions`` has those from the session
    streams of the registrations in ``image``. A node that is both must report on both.
    """
    if image.metadata_version >= LATEST_VERSION:
        return []
    limits = {_limit(image, node_id, voters.get(node_id)) for node_id in voter_ids}
    limits |= {_limit(image, node_id, sessions.get(node_id)) for node_id in image.nodes}
    return sorted(limit for limit in limits if limit.version < LATEST_VERSION)


def _limit(image: Image, node_id: int, report: pb.MetadataVersionReport | None) -> VersionLimit:
    if report is None:
        return VersionLimit(node_id, image.metadata_version, "disconnected")
    version = allowed_version(report)
    return VersionLimit(node_id, version, "setting" if version < report.supported else "software")


def decide_raise(image: Image, limits: Sequence[VersionLimit]) -> tuple[pb.MetadataCommand, ...]:
    """The command that raises the version as far as all members allow; none if it cannot rise."""
    allowed = min((limit.version for limit in limits), default=LATEST_VERSION)
    version = max(allowed, OLDEST_VERSION)
    if version <= image.metadata_version:
        return ()
    command = pb.RaiseMetadataVersion(
        version=version, expected_next_node_epoch=image.next_node_epoch, is_initial=_is_new(image)
    )
    return (pb.MetadataCommand(raise_metadata_version=command),)


def decide_start(image: Image, limits: Sequence[VersionLimit]) -> tuple[pb.MetadataCommand, ...]:
    """The raise that an elected controller commits before it decides anything else, so that no
    decision sees a version below ``OLDEST_VERSION``.

    A new cluster does not wait for its absent voters, because its first topics would otherwise get
    the defaults of an earlier release for good.
    """
    if image.metadata_version >= OLDEST_VERSION:
        return ()
    if _is_new(image):
        limits = [limit for limit in limits if limit.cause != "disconnected"]
    return decide_raise(image, limits)


def _is_new(image: Image) -> bool:
    return image.metadata_version == FIRST_VERSION and image.next_node_epoch == 1


def check_proposable(
    image: Image, commands: Iterable[pb.MetadataCommand], limits: Sequence[VersionLimit]
) -> None:
    """Raise ServiceError UNSUPPORTED if a command must not enter the log yet.

    A command needs a cluster whose version includes it. The command that raises the version cannot
    wait for that, so it needs all members to allow the new version instead.
    """
    for command in commands:
        kind = command.WhichOneof("kind") or ""
        needed = max(command.raise_metadata_version.version, COMMAND_VERSIONS[kind])
        if needed <= image.metadata_version:
            continue
        blocking = [str(limit) for limit in limits if limit.version < needed]
        if blocking or kind != "raise_metadata_version":
            raise ServiceError(
                Reason.UNSUPPORTED,
                f"{kind} needs metadata version {needed}, but the cluster is at version "
                f"{image.metadata_version}: "
                + ("; ".join(blocking) or "the controller is about to raise it, so try again"),
            )
