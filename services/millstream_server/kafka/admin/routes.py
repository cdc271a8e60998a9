"""The requests of this package, with their handlers."""

from functools import partial

from millstream_server.broker.app import BrokerApp
from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.dead_nodes import DeadNodes
from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.kafka.admin import acls, elections, producer_ids, quorum
from millstream_server.kafka.admin.changes import Changes
from millstream_server.kafka.admin.configs import Configs
from millstream_server.kafka.admin.discovery import Discovery
from millstream_server.kafka.admin.logs import Logs
from millstream_server.kafka.admin.reassignments import alter_reassignments, list_reassignments
from millstream_server.kafka.admin.topics import Topics
from millstream_server.kafka.protocol.messages import (
    alter_partition_reassignments,
    describe_quorum,
    elect_leaders,
    init_producer_id,
    list_partition_reassignments,
)
from millstream_server.kafka.protocol.route import Route


def admin_routes(
    plane: MetadataPlane,
    config: ClusterConfig,
    node_id: int,
    dead_nodes: DeadNodes,
    broker: BrokerApp | None,
) -> list[Route]:
    """The same routes on every node, because clients take each one for a broker."""
    images = FreshImages(plane)
    changes = Changes(plane, images, config)
    return [
        *Discovery(plane, images, dead_nodes).routes(),
        *Topics(changes, config.topic_configs).routes(),
        *Configs(images, changes, config, node_id).routes(),
        *Logs(plane, changes, config, broker).routes(),
        *acls.ROUTES,
        Route(describe_quorum.API, partial(quorum.describe_quorum, plane)),
        Route(init_producer_id.API, partial(producer_ids.init_producer_id, plane)),
        Route(elect_leaders.API, partial(elections.elect_leaders, changes)),
        Route(alter_partition_reassignments.API, partial(alter_reassignments, changes)),
        Route(list_partition_reassignments.API, partial(list_reassignments, plane, images)),
    ]
