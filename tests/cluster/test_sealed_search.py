"""Searches, counts and tails stay exact while brokers seal and merge, and when one is killed."""

from glob import glob
from pathlib import Path

import pytest

from millstream import Admin, NewTopic, search, search_counts
from millstream_server.local_cluster.supervisor import LocalCluster
from tests.cluster.replicated import TOPIC, Writer, wait_in_sync
from tests.cluster.test_search_failover import PARTITIONS, check_tail, kill
from tests.sealing import SEAL_AT_ONCE, wait_until_sealed
from tests.waiting import wait_until

pytestmark = pytest.mark.full


def check_search(writer: Writer, servers: str) -> int:
    """Assert that each acknowledged record is found once, in order. Returns the number of hits."""
    acknowledged = dict(writer.acknowledged)
    [counted] = search_counts(TOPIC, "service=shop", by="level", bootstrap_servers=servers)
    hits = list(search(TOPIC, "level=error", interpret=False, bootstrap_servers=servers))
    found = {(hit.partition, hit.offset): hit.value for hit in hits}
    assert found.items() >= acknowledged.items()
    assert len(acknowledged) <= counted.count <= len(found) == len(hits)
    assert hits == sorted(hits, key=lambda hit: (hit.timestamp_ms, hit.partition, hit.offset))
    return len(hits)


def search_during_sealing(writer: Writer, servers: str, folder: Path) -> None:
    """Search again and again, until the brokers have written many more Parquet files."""
    seen = set(glob("**/*.parquet", root_dir=folder, recursive=True))
    goal = len(seen) + 8 * PARTITIONS

    def has_sealed() -> bool:
        check_search(writer, servers)
        seen.update(glob("**/*.parquet", root_dir=folder, recursive=True))
        return len(seen) >= goal

    wait_until(has_sealed, "more sealed segments", pause_s=0.1)


def test_no_hit_is_lost_or_repeated_during_sealing_and_a_failover(tmp_path: Path) -> None:
    with LocalCluster.create(tmp_path, metadata=1, coordinators=1, config=SEAL_AT_ONCE) as cluster:
        cluster.start()
        cluster.wait_ready()
        servers = cluster.bootstrap_servers
        with Admin(bootstrap_servers=servers) as admin:
            admin.create_topics([NewTopic(TOPIC, PARTITIONS, 3, {"seal.enable": "true"})])
        wait_in_sync(cluster)
        writer = Writer(cluster, padding=b" level=error service=shop", pause_s=0.1)
        with search(TOPIC, writer.prefix.decode(), follow=True, bootstrap_servers=servers) as tail:
            hits = iter(tail)
            with writer:
                seen = [next(hits)]
                search_during_sealing(writer, servers, tmp_path)
                # The tail continues on another broker, from a cursor whose records are now sealed.
                kill(cluster, tail, "serving broker")
                writer.wait_for_more(40)
                search_during_sealing(writer, servers, tmp_path)
            wait_until_sealed(servers, TOPIC)
            assert check_search(writer, servers) == len(writer.acknowledged)
            check_tail(writer, seen, hits, servers)
