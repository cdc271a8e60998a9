"""No hit is lost or repeated when a broker is killed during a search or a tail."""

from collections.abc import Iterator
from itertools import islice

import pytest

from millstream import (
    Admin,
    NewTopic,
    Producer,
    Search,
    SearchHit,
    search,
    search_fields,
    search_patterns,
)
from millstream_server.local_cluster.plan import NodePlan
from millstream_server.local_cluster.supervisor import LocalCluster
from tests.cluster.replicated import TOPIC, Writer, partitions, wait_in_sync
from tests.suites import cases
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

PARTITIONS = 6
# The hits are larger than a search's memory (16 MiB) and the stream's window, so the brokers still
# have many of them to scan while the test holds the first hit.
STORED = 1200
PADDING = b" " * 24_000


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    folder = tmp_path_factory.mktemp("search-failover")
    with LocalCluster.create(folder, metadata=1, brokers=3, coordinators=1) as running:
        running.start()
        running.wait_ready()
        with Admin(bootstrap_servers=running.bootstrap_servers) as admin:
            admin.create_topics([NewTopic(TOPIC, PARTITIONS, 3, {"retention.ms": "-1"})])
        servers = running.bootstrap_servers
        with Producer(bootstrap_servers=servers, compression_type="zstd") as producer:
            # Timestamps are not in the order of offsets.
            for n in sorted(range(STORED), key=lambda n: n * 7919 % STORED // 100):
                value = b"stored %d%b" % (n, PADDING)
                producer.send(TOPIC, value, partition=n % PARTITIONS, timestamp_ms=1000 + n)
        yield running


@pytest.fixture(autouse=True)
def _every_broker_leads(cluster: LocalCluster) -> None:
    for name in cluster.ended():
        cluster.restart(name)
    cluster.wait_ready()
    wait_in_sync(cluster)
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.elect_leaders()
    wait_until(
        lambda: len({one.leader_id for one in partitions(cluster)}) == 3, "three leaders", 0.2
    )


def serving(cluster: LocalCluster, found: Search) -> NodePlan:
    return next(one for one in cluster.plan.nodes if one.address == found._stream._address)


def kill(cluster: LocalCluster, found: Search, victim: str) -> NodePlan:
    """Kill a leader with SIGKILL. Returns the broker that served the search until then."""
    before = serving(cluster, found)
    leaders = [cluster.node_by_id(one.leader_id or 0) for one in partitions(cluster)]
    cluster.kill(
        next(one.name for one in leaders if (one == before) == (victim == "serving broker"))
    )
    return before


@pytest.mark.parametrize(
    "victim", cases(["remote leader", "serving broker"], default=["remote leader"])
)
def test_a_search_returns_every_hit_once_and_in_order(cluster: LocalCluster, victim: str) -> None:
    limit, newest_first = STORED - 10, victim == "serving broker"
    servers = cluster.bootstrap_servers
    found = search(
        TOPIC, "stored", limit=limit, newest_first=newest_first, bootstrap_servers=servers
    )
    numbers = []
    for hit in found:
        if not numbers:
            before = kill(cluster, found, victim)
        numbers.append(int(hit.text.split()[1]))
    assert numbers == sorted(range(STORED), reverse=newest_first)[:limit]
    if victim == "serving broker":
        assert serving(cluster, found) != before


@pytest.mark.full
def test_patterns_count_every_line_once_if_a_leader_is_killed(cluster: LocalCluster) -> None:
    victims = [cluster.node_by_id(partitions(cluster)[0].leader_id or 0).name]
    found = search_patterns(
        TOPIC,
        "stored",
        on_progress=lambda _: victims and cluster.kill(victims.pop()),
        bootstrap_servers=cluster.bootstrap_servers,
    )
    assert [pattern.count for pattern in found] == [STORED]


@pytest.mark.full
def test_fields_count_every_line_once_if_a_leader_is_killed(cluster: LocalCluster) -> None:
    victims = [cluster.node_by_id(partitions(cluster)[0].leader_id or 0).name]
    [messages] = search_fields(
        TOPIC,
        "stored",
        fields="message",
        on_progress=lambda _: victims and cluster.kill(victims.pop()),
        bootstrap_servers=cluster.bootstrap_servers,
    )
    assert (messages.lines, messages.distinct_values) == (STORED, STORED)


def check_tail(
    writer: Writer, seen: list[SearchHit], rest: Iterator[SearchHit], servers: str
) -> None:
    """Read up to a final record in each partition, and compare with the acknowledged records."""
    assert not writer.failures
    written = dict(writer.acknowledged)
    final = writer.prefix + b"final"
    with Producer(bootstrap_servers=servers) as producer:
        for number in range(PARTITIONS):
            written[number, producer.send_and_wait(TOPIC, final, partition=number).offset] = final
    finals = 0
    while finals < PARTITIONS:
        seen.append(next(rest))
        finals += seen[-1].value == final
    hits = [((hit.partition, hit.offset), hit.value) for hit in seen]
    assert sorted(hits) == sorted(written.items())


@pytest.mark.full
@pytest.mark.parametrize("victim", ["remote leader", "serving broker", "every node"])
def test_a_tail_returns_every_hit_once(cluster: LocalCluster, victim: str) -> None:
    writer, servers = Writer(cluster, pause_s=0.02), cluster.bootstrap_servers
    with search(TOPIC, writer.prefix.decode(), follow=True, bootstrap_servers=servers) as tail:
        hits = iter(tail)
        with writer:
            seen = [next(hits)]
            while not tail.progress.following:
                seen.append(next(hits))
            if victim == "every node":
                for node in cluster.plan.nodes:
                    cluster.kill(node.name)
                for node in cluster.plan.nodes:
                    cluster.restart(node.name)
            else:
                kill(cluster, tail, victim)
            seen += islice(hits, len(writer.acknowledged) - len(seen) + 200)
        check_tail(writer, seen, hits, servers)
