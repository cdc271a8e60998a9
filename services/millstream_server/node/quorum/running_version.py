"""Keeps a node out of a running cluster that is too old for a rolling upgrade."""

import asyncio
from collections.abc import Mapping

from millstream_metadata.metadata_version import CLUSTER_TOO_OLD, OLDEST_VERSION
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.controller_service_pb2 import DescribeQuorumResponse
from millstream_server.node.quorum.voter_reports import describe_quorum_at
from millstream_server.runtime.network.channels import Dial

# A restarted voter learns its leader before it replays its log, and reports an outdated version
# until then. So a low version counts only if no voter reports a higher one within this time.
_REPLAY_S = 5.0
_PAUSE_S = 0.2


async def check_running_version(voters: Mapping[int, str], dial: Dial) -> None:
    """Raise ServiceError CLUSTER_MISMATCH if an earlier release runs the cluster below
    ``OLDEST_VERSION``.

    A voter without a leader proves nothing, because it cannot replay its log. A voter of this
    release is about to raise the version itself.
    """
    descriptions = await _describe(voters, dial)
    if not any(
        one.quorum.HasField("leader_id") and not one.raises_version_at_start for one in descriptions
    ):
        return
    loop = asyncio.get_running_loop()
    deadline_s = loop.time() + _REPLAY_S
    while max(one.quorum.metadata_version for one in descriptions) < OLDEST_VERSION:
        if loop.time() >= deadline_s:
            raise ServiceError(Reason.CLUSTER_MISMATCH, CLUSTER_TOO_OLD)
        await asyncio.sleep(_PAUSE_S)
        descriptions += await _describe(voters, dial)


async def _describe(voters: Mapping[int, str], dial: Dial) -> list[DescribeQuorumResponse]:
    """Return the voters' responses, up to the first one with at least ``OLDEST_VERSION``."""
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
    return descriptions
