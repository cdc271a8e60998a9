"""The alerts that 0.5.0 and 0.6.0 have stored under other keys continue after a full stop."""

import time

import pytest

from millstream import Admin, AlertRule, Producer
from millstream_server.local_cluster import LocalCluster, ReservedPorts
from millstream_server.local_cluster.plan import plan_cluster, port_count
from tests.cluster.released import command, format_with, run_version, unpack_release
from tests.releases import RELEASES
from tests.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.full]

TOPIC = "logs.shop"
HOUR_MS = 3_600_000
RULES = [
    AlertRule("many", TOPIC, above=0, group_by=("key", "version"), window_ms=HOUR_MS),
    AlertRule("new", TOPIC, kind="new_pattern", window_ms=HOUR_MS),
    AlertRule("quiet", TOPIC, kind="silence", group_by=("key", "version"), window_ms=1000),
]
LINE = (
    rb'{"level": "error", "version": "2.10", "message": "Failed", "exception": "Traceback (most '
    rb'recent call last):\n  File \"/app/orders/views.py\", line 3, in post\nKeyError: 1"}'
)


def log(servers):
    with Producer(bootstrap_servers=servers) as producer:
        producer.send_and_wait(TOPIC, LINE, key=b"Ann")


def firing_since(admin):
    """Return the start of each rule's alerts, once the rule has been evaluated for the present."""
    now_ms = time.time() * 1000
    wait_until(lambda: all((each.evaluated_ms or 0) > now_ms for each in admin.list_alerts()))
    names = (rule.name for rule in RULES)
    return {name: [each.since_ms for each in admin.describe_alert(name).firing] for name in names}


@pytest.mark.parametrize("release", ["0.5.0", "0.6.0"])
def test_each_alert_keeps_firing_and_a_silent_group_resolves_with_its_next_line(release, tmp_path):
    source = unpack_release(tmp_path, RELEASES[release])
    with ReservedPorts() as ports:
        plan = plan_cluster(
            tmp_path / "cluster",
            ports.take_all([0] * port_count(1, 1, 1)),
            cluster_id="alerts",
            metadata=1,
            brokers=1,
            coordinators=1,
            config={"alerts.interval.ms": 500},
        )
        with LocalCluster(
            plan, command=command, prepare=lambda _: format_with(source, plan)
        ) as cluster:
            cluster.start()
            servers = cluster.bootstrap_servers
            with Admin(bootstrap_servers=servers) as admin:
                admin.create_topics([TOPIC])
                admin.apply_alerts(RULES, [])
                firing_since(admin)
                log(servers)
                wait_until(lambda: all(firing_since(admin).values()))
                stored = firing_since(admin)
            for node in plan.nodes:
                cluster.kill(node.name)
            for node in plan.nodes:
                run_version(node)
                cluster.restart(node.name)
            cluster.wait_ready()
            with Admin(bootstrap_servers=servers) as admin:
                assert firing_since(admin) == stored
                log(servers)
                wait_until(lambda: firing_since(admin)["quiet"] != stored["quiet"])
                assert (
                    firing_since(admin).items() >= {n: stored[n] for n in ("many", "new")}.items()
                )
                assert [len(admin.list_alert_history(name)) for name in ("many", "new")] == [1, 1]
