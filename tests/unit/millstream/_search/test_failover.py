"""A search continues when its broker stops, freezes or is busy, and reports missing partitions."""

from contextlib import ExitStack
from itertools import islice

import pytest

from millstream import Admin, IncompleteSearchError, NewTopic, Producer, search, search_counts
from millstream._search import stream
from millstream.testing import Cluster
from tests.fakes.frozen import frozen

pytestmark = pytest.mark.slow


def write(cluster, *values):
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for value in values:
            producer.send_and_wait("t", value)


def values(hits, count):
    return [hit.text for hit in islice(hits, count)]


def serving_node(cluster, found):
    return next(
        n for n, one in cluster._nodes.items() if found._stream._address.endswith(f":{one.port}")
    )


@pytest.mark.parametrize("fault", ["stop", "freeze"])
def test_a_tail_leaves_a_broker_that_stops_or_freezes(fault, monkeypatch):
    monkeypatch.setattr(stream, "_SILENCE_S", 3600)
    with Cluster(brokers=3) as cluster, ExitStack() as stack:
        write(cluster, "a")
        producer = stack.enter_context(Producer(bootstrap_servers=cluster.bootstrap_servers))
        tail = search("t", follow=True, bootstrap_servers=cluster.bootstrap_servers)
        hits = iter(stack.enter_context(tail))
        assert values(hits, 1) == ["a"]
        node_id = serving_node(cluster, tail)
        if fault == "stop":
            cluster.stop(node_id)
        else:
            stack.enter_context(frozen(cluster, node_id))
        producer.send("t", "b")
        assert values(hits, 1) == ["b"]
        assert serving_node(cluster, tail) != node_id


def test_a_silent_call_is_replaced_and_a_tail_survives_a_restart(monkeypatch):
    with Cluster() as cluster:
        write(cluster, "a")
        with search("t", follow=True, bootstrap_servers=cluster.bootstrap_servers) as tail:
            pages, seen = tail.pages(), []
            while not tail.progress.following:
                seen += next(pages).hits
            call = tail._stream._call
            with monkeypatch.context() as patch:
                patch.setattr(stream, "_SILENCE_S", 0.5)  # shorter than the broker's heartbeat
                while tail._stream._call is call:
                    seen += next(pages).hits
            cluster.kill(1)
            cluster.restart(1)
            write(cluster, "b")
            while len(seen) < 2:
                seen += next(pages).hits
    assert values(seen, None) == ["a", "b"]


def test_a_count_starts_again_if_its_broker_is_killed():
    with Cluster() as cluster:
        write(cluster, "a", "b")
        seen = []

        def kill_once(progress):
            if not seen:
                cluster.kill(1)
                cluster.restart(1)
            seen.append(progress)

        servers = cluster.bootstrap_servers
        [group] = search_counts("t", on_progress=kill_once, bootstrap_servers=servers)
    assert group.count == 2


def test_a_node_without_the_broker_role_is_not_asked():
    with Cluster(brokers=2) as cluster:
        write(cluster, "a")
        servers = f"127.0.0.1:{cluster._nodes[1].port},{cluster.bootstrap_servers}"
        found = search("t", bootstrap_servers=servers)
        assert values(found, None) == ["a"]
        assert not found._stream._unsupported


def test_a_throttled_search_uses_another_broker():
    with Cluster(brokers=2, config={"search.max.concurrent": 1}) as cluster:
        write(cluster, "a")
        at = {"bootstrap_servers": cluster.bootstrap_servers}
        with search("t", follow=True, **at) as tail:
            for _ in tail:
                for _ in range(3):
                    assert values(search("t", **at), None) == ["a"]
                break


def test_a_search_with_a_missing_partition_fails_after_its_last_hit():
    with Cluster() as cluster:
        at = {"bootstrap_servers": cluster.bootstrap_servers}
        with Admin(**at) as admin:
            admin.create_topics(
                [NewTopic("t", 1, 1), NewTopic("gone", 1, 1, {"retention.ms": "-1"})]
            )
            with Producer(**at, compression_type="zstd") as producer:
                for n in range(400):
                    producer.send("gone", b"x" * 65536, timestamp_ms=n)
            write(cluster, "last")
            strict = search(["gone", "t"], **at)
            partial = search(["gone", "t"], allow_partial=True, **at)
            loops = iter(strict), iter(partial)
            for loop in loops:
                next(loop)
            admin.delete_topics(["gone"])
        seen = []
        with pytest.raises(IncompleteSearchError) as raised:
            seen.extend(loops[0])
        assert (seen[-1].text, list(raised.value.failures)) == ("last", [("gone", 0)])
        assert list(loops[1])[-1].text == "last"
        assert [one.topic for one in partial.progress.failures] == ["gone"]
