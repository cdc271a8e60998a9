"""A rule for new patterns reports no known error while a cluster is upgraded from 0.6.0."""

import json
import time

import pytest

from millstream import (
    Admin,
    AlertDestination,
    AlertRule,
    NewTopic,
    Producer,
    TopicPartition,
    search_patterns,
)
from millstream_server.local_cluster import LocalCluster, ReservedPorts
from millstream_server.local_cluster.plan import plan_cluster, port_count
from tests.cluster.released import command, format_with
from tests.compatibility.test_feature_gate import NEW, switch
from tests.fakes.webhook import Webhook
from tests.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.full]

TOPIC = "logs.shop"


def raised(name, *functions, level="error", file="api.py"):
    frames = "".join(f'  File "{file}", line 3, in {function}\n' for function in functions)
    return {"level": level, "exception": f"Traceback (most recent call last):\n{frames}{name}: 1"}


KNOWN = [
    {"message": "Disk is full"},
    raised("KeyError", "pay"),
    raised("OSError", "f", level="fatal"),
    # Version 0.6.0 gives these three one pattern.
    *(raised("KeyError", "post", file=f"/srv/{name}/views.py") for name in ("orders", "cart", "7")),
]
# Version 0.6.0 names the innermost frame of an overflow, and this version a recurring one.
RENAMED = raised("RecursionError", "walk", "walk", "leaf")
FIRING = raised("ValueError", "ship", level="fatal", file="/srv/orders/tasks.py")
IN_VIEWS = "KeyError @ post (views.py)"


class Shop:
    """A topic with a partition on each broker, and the notifications of its rule."""

    def __init__(self, cluster, admin, webhook):
        self.cluster, self.admin, self.webhook = cluster, admin, webhook
        self.expected = []

    def leaders(self, topic):
        return [each.leader_id for each in self.admin.describe_topics([topic])[0].partitions]

    def log(self, lines, partitions=(0, 1)):
        with Producer(bootstrap_servers=self.cluster.bootstrap_servers) as producer:
            for partition in partitions:
                for line in lines:
                    value = json.dumps({"level": "error", "message": "Failed", **line}).encode()
                    producer.send_and_wait(TOPIC, value, partition=partition)

    def restart(self, source, broker):
        """Restart a broker, and give it its partition back."""
        switch(self.cluster, source, broker)
        self.cluster.wait_ready()

        def is_balanced():
            topics = self.admin.describe_topics([TOPIC, "__alert_state"])
            partitions = [each for topic in topics for each in topic.partitions]
            if all(len(each.in_sync_replica_ids) == 2 for each in partitions):
                self.admin.elect_leaders(partitions=[TopicPartition(TOPIC, n) for n in (0, 1)])
                return len(set(self.leaders(TOPIC))) == 2
            return False

        wait_until(is_balanced)

    def listed_views(self):
        """Return the patterns of the errors in views.py, as each broker lists them."""
        found = set()
        for broker in self.cluster.plan.with_role("broker"):
            patterns = search_patterns(
                TOPIC, f'@pattern="{IN_VIEWS}"', bootstrap_servers=broker.address
            )
            found.update(pattern.template for pattern in patterns)
        return found

    def check_only_new(self, name, function="audit", file="api.py"):
        """A new error notifies, and no known error has done so by the time it is judged."""
        self.log([*KNOWN, FIRING, raised(name, function, file=file)])
        self.expected.append(f"{name} @ {function} ({file})")
        wait_until(lambda: self.webhook.accepted(pattern=self.expected[-1]))
        now_ms = time.time() * 1000
        wait_until(lambda: (self.admin.describe_alert("new").evaluated_ms or 0) > now_ms)
        alert = self.admin.describe_alert("new")
        assert sorted(firing.group["pattern"] for firing in alert.firing) == sorted(self.expected)
        # A failover may repeat a notification, with its id.
        assert len({each.body["id"] for each in self.webhook.accepted()}) == len(self.expected)


def test_no_known_error_is_new_with_any_mix_of_leaders_and_evaluators(release_0_6, tmp_path):
    with ReservedPorts() as ports:
        plan = plan_cluster(
            tmp_path / "cluster",
            ports.take_all([0] * port_count(1, 2, 1)),
            cluster_id="mixed",
            metadata=1,
            brokers=2,
            coordinators=1,
        )
        plan.with_role("metadata")[0].config["auto.leader.rebalance.enable"] = False
        with (
            LocalCluster(
                plan, command=command, prepare=lambda _: format_with(release_0_6, plan)
            ) as cluster,
            Webhook() as webhook,
        ):
            cluster.start()
            with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
                upgrade(Shop(cluster, admin, webhook), release_0_6)


def upgrade(shop, old):
    admin, plan = shop.admin, shop.cluster.plan
    admin.create_topics([NewTopic(TOPIC, 2, 2)])
    shop.log([*KNOWN, RENAMED])
    admin.apply_alerts(
        [AlertRule("new", TOPIC, kind="new_pattern", window_ms=3_600_000, destinations=["hook"])],
        [AlertDestination("hook", "webhook", shop.webhook.url)],
    )
    shop.expected.append("ValueError @ ship (tasks.py)")
    shop.check_only_new("BeforeError")
    [evaluator_id] = shop.leaders("__alert_state")
    first, last = sorted(plan.with_role("broker"), key=lambda node: node.node_id == evaluator_id)

    shop.restart(NEW, first)
    assert shop.leaders("__alert_state") == [last.node_id]
    shop.check_only_new("OldEvaluatorError")
    assert shop.listed_views() == {IN_VIEWS}

    shop.restart(old, last)
    assert shop.leaders("__alert_state") == [first.node_id]
    shop.log([RENAMED])
    shop.check_only_new("OldLeaderError")

    shop.restart(NEW, last)
    shop.log([RENAMED])
    shop.check_only_new("UpgradedError")
    shown = {event.group.get("pattern") for event in admin.list_alert_history("new")}
    assert "UpgradedError @ audit (api.py)" in shown

    for node in [*plan.with_role("coordinator"), *plan.with_role("metadata")]:
        switch(shop.cluster, NEW, node)
        shop.cluster.wait_ready()
    wait_until(lambda: len(shop.listed_views()) == 3 and IN_VIEWS not in shop.listed_views())
    shop.check_only_new("FinalError")
    shop.check_only_new("KeyError", "post", "users/views.py")
