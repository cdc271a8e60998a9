"""The requests about groups that a node serves."""

from functools import partial

from millstream_server.cluster.dead_nodes import DeadNodes
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.coordinator.app import CoordinatorApp
from millstream_server.kafka.groups import administration, classic_members, offsets, polling_members
from millstream_server.kafka.groups.finding import CoordinatorFinder
from millstream_server.kafka.groups.local_groups import LocalGroups
from millstream_server.kafka.protocol.messages import (
    consumer_group_describe,
    consumer_group_heartbeat,
    delete_groups,
    describe_groups,
    find_coordinator,
    heartbeat,
    join_group,
    leave_group,
    list_groups,
    offset_commit,
    offset_delete,
    offset_fetch,
    sync_group,
)
from millstream_server.kafka.protocol.route import Route


def group_routes(
    plane: MetadataPlane, dead_nodes: DeadNodes, coordinator: CoordinatorApp | None
) -> list[Route]:
    """Without a coordinator the node finds those of others, and has no groups."""
    groups = LocalGroups(plane, coordinator)
    finder = CoordinatorFinder(plane, dead_nodes)
    return [
        Route(find_coordinator.API, finder.find),
        Route(join_group.API, partial(classic_members.join, groups)),
        Route(sync_group.API, partial(classic_members.sync, groups)),
        Route(heartbeat.API, partial(classic_members.heartbeat, groups)),
        Route(leave_group.API, partial(classic_members.leave, groups)),
        Route(consumer_group_heartbeat.API, partial(polling_members.heartbeat, groups)),
        Route(offset_commit.API, partial(offsets.commit, groups)),
        Route(offset_fetch.API, partial(offsets.fetch, groups)),
        Route(offset_delete.API, partial(offsets.delete, groups)),
        Route(list_groups.API, partial(administration.list_groups, groups)),
        Route(describe_groups.API, partial(administration.describe, groups)),
        Route(consumer_group_describe.API, partial(administration.describe_consumers, groups)),
        Route(delete_groups.API, partial(administration.delete, groups)),
    ]
