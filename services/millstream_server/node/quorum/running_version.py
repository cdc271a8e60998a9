"""Keeps a node out of a running cluster that is too old for a rolling upgrade."""

import asyncio
from collections.abc import Iterable, Mapping

from millstream_metadata.metadata_version import OLDEST_VERSION
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.controller_service_pb2 import DescribeQuorumResponse
from millstream_server.node.quorum.voter_reports import describe_quorum_at
from millstream_server.runtime.network.channels import Dial


async def check_running_version(voters: Mapping[int, str], dial: Dial) -> None:
    """Ask the other voters, and raise the error of ``check_descriptions``."""
    asking = [asyncio.create_task(describe_quorum_at(*voter, dial)) for voter in voters.items()]
    descriptions = []
    try:
        for asked in asyncio.as_completed(asking):
            if (description := await asked) is not None:
                descriptions.append(description)
                if description.quorum.metadata_version >= OLDEST_VERSION:
                    break  # A voter that hangs must not delay the start.
    finally:
        for task in asking:
            task.cancel()
    check_descriptions(descriptions)


def check_descriptions(descriptions: Iterable[DescribeQuorumResponse]) -> None:
    """Raise ServiceError CLUSTER_MISMATCH if an earlier release runs the cluster below
    ``OLDEST_VERSION``.

    A voter without a leader proves nothing, because it may not have replayed its log yet. A voter
    of this release is about to raise the version itself.
    """
    descriptions = list(descriptions)
    version = max((one.quorum.metadata_version for one in descriptions), default=0)
    if version < OLDEST_VERSION and any(
        one.quorum.HasField("leader_id") and not one.raises_version_at_start for one in descriptions
    ):
        raise ServiceError(
            Reason.CLUSTER_MISMATCH,
            f"the running cluster is at metadata version {version or 1}, and a rolling upgrade to "
            f"this release needs version {OLDEST_VERSION}. Start this node with its previous "
            "release again. Then upgrade all nodes to 0.7.0 without metadata.version.max, or stop "
            "all nodes and upgrade them together",
        )
