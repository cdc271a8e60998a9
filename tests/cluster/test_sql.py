"""The manual's recipe for DuckDB reads the archive of a real cluster."""

import re
from contextlib import suppress

import duckdb
import pytest

from millstream import Admin, NewTopic, Producer, TopicPartition
from millstream_server.cli.main import main
from millstream_server.local_cluster import LocalCluster
from tests.sealing import SEAL_AT_ONCE
from tests.sql.archives import line
from tests.sql.recipes import query_with_duckdb
from tests.waiting import wait_until

pytestmark = pytest.mark.full


@pytest.fixture
def cluster(tmp_path):
    (archive := tmp_path / "archive").mkdir()
    config = {**SEAL_AT_ONCE, "archive.url": archive.as_uri(), "archive.upload.ms": "100"}
    with LocalCluster.create(
        tmp_path / "cluster", metadata=1, brokers=2, coordinators=1, config=config
    ) as cluster:
        cluster.start()
        yield cluster


def write(cluster, start, end):
    rows = [(0, offset, line(offset)) for offset in range(start, end)]
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for _, _, value in rows:
            producer.send("logs", value.encode())
    return rows


def wait_for_rows(archive, rows):
    def has_rows():
        with suppress(duckdb.IOException):  # No head is published yet.
            found = query_with_duckdb(archive)
            assert len(found) == len({row[:2] for row in found})
            return found == rows

    wait_until(has_rows, f"offsets {rows[0][1]} to {rows[-1][1]} in SQL", pause_s=0.2)


def test_sql_follows_merges_a_failover_a_trim_and_a_recreated_topic(cluster, tmp_path, capsys):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        rows = write(cluster, 0, 100)
        wait_until(lambda: any(tmp_path.glob("archive/*/*/topics/*/*/*.json")), "the first upload")
        assert main(["topic", "describe", "logs", "-b", cluster.bootstrap_servers]) == 0
        (archive,) = re.findall("archive folder: (.+)", capsys.readouterr().out)
        for start in range(100, 600, 100):
            rows += write(cluster, start, start + 100)
            wait_for_rows(archive, rows)

        (topic,) = admin.describe_topics(["logs"])
        cluster.kill(cluster.node_by_id(topic.partitions[0].leader_id).name)
        rows += write(cluster, 600, 700)
        wait_for_rows(archive, rows)

        admin.delete_records({TopicPartition("logs", 0): 150})
        wait_for_rows(archive, rows[150:])
        by_glob = f"SELECT count(*) FROM '{archive}/data/*/*/*.parquet'"
        assert query_with_duckdb(archive, by_glob)[0][0] > len(rows)

        admin.delete_topics(["logs"])
        admin.create_topics([NewTopic("logs", 1)])
        wait_for_rows(archive, write(cluster, 0, 10))
