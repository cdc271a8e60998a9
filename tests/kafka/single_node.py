"""One process with all roles and a Kafka listener."""

from contextlib import contextmanager

from tests.cluster.embedded_node import EmbeddedNode


@contextmanager
def single_node(folder, **config):
    """Yield the running node."""
    node = EmbeddedNode(folder, offsets_topic_num_partitions=2, flush_mode="page_cache", **config)
    try:
        node.start()
        yield node
    finally:
        node.kill()
