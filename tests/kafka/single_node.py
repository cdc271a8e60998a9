"""One process with all roles and a Kafka listener."""

from contextlib import closing, contextmanager

from millstream_server.local_cluster import ReservedPorts
from tests.campaigns.embedded import EmbeddedNode


@contextmanager
def single_node(folder, **config):
    """Gives the running node and the port of its Kafka listener."""
    with closing(ReservedPorts()) as ports:
        (port,) = ports.take_all([0])
        node = EmbeddedNode(
            folder,
            kafka_listener=f"127.0.0.1:{port}",
            offsets_topic_num_partitions=2,
            flush_mode="page_cache",
            **config,
        )
        try:
            node.start()
            yield node, port
        finally:
            node.kill()
