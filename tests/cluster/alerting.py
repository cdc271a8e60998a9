"""Three nodes with all roles, whose alerts go to a webhook and to a real Alertmanager."""

import json
import os
import signal
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace

from millstream import (
    Admin,
    AlertDestination,
    AlertRule,
    MillstreamError,
    NewTopic,
    Producer,
    TopicPartition,
)
from millstream_metadata.image import ALERT_STATE_TOPIC
from millstream_server.local_cluster import LocalCluster
from tests.cluster.alertmanager import running_alertmanager
from tests.cluster.quorum_leader import agreed_leader
from tests.fakes.webhook import Webhook
from tests.waiting import wait_until

TOPIC = "logs.shop"
#: One line makes a service fire, and another resolves it, so no step depends on the time.
RULE = AlertRule(
    "open-failures",
    [TOPIC],
    statistic="sum(failures)",
    above=0,
    window_ms=1_800_000,
    group_by=["service"],
    destinations=["hook", "pager"],
)
_COMBINED = {"process.roles": ["metadata", "broker", "coordinator"], "kafka.listener": ""}


class Alerting:
    def __init__(self, cluster, admin, producer, webhook, alertmanager):
        self.cluster, self.admin, self.producer = cluster, admin, producer
        self.webhook, self.alertmanager = webhook, alertmanager

    def create(self, rule):
        """Create a rule, and wait for its first evaluation."""
        destinations = [
            AlertDestination("hook", "webhook", self.webhook.url),
            AlertDestination("pager", "alertmanager", self.alertmanager.url),
        ]
        self.admin.apply_alerts([rule], destinations)
        wait_until(lambda: self.admin.describe_alert(rule.name).state == "ok", "a state", 0.1)

    def cause(self, service, status, message="Checkout failed"):
        """Send the line that makes ``RULE`` fire or resolve for a service."""
        line = {"service": service, "message": message, "failures": 1 if status == "firing" else -1}
        self.producer.send(TOPIC, json.dumps(line))

    def received(self, service, status):
        """Return the notifications of ``RULE`` that the webhook has accepted."""
        return self.webhook.accepted(rule=RULE.name, status=status, group={"service": service})

    def wait_for(self, service, status):
        """Return the first request to the webhook, and the first that Alertmanager forwarded."""
        subject = f"{service} is {status}"
        direct = wait_until(lambda: self.received(service, status), subject)
        forwarded = wait_until(
            lambda: self.alertmanager.forwarded(status, alertname=RULE.name, service=service),
            f"{subject} in Alertmanager",
        )
        return direct[0], forwarded[0]

    def place_evaluator(self, leads_everything):
        """Return the evaluating node. It leads both the quorum and the logs, or neither."""
        controller = agreed_leader(self.cluster)
        other = next(node for node in self.cluster.plan.nodes if node != controller)
        evaluator = controller if leads_everything else other
        wait_until(lambda: self._try_to_lead(TOPIC, controller), "the logs' leader", 0.1)
        wait_until(lambda: self._try_to_lead(ALERT_STATE_TOPIC, evaluator), "the evaluator", 0.1)
        return evaluator

    @contextmanager
    def outage(self, node, fault):
        """Keep a node ``killed`` or ``frozen`` during the block. Then wait until it is ready."""
        if fault == "killed":
            self.cluster.kill(node.name)
        else:
            os.kill(self.cluster.pid(node.name), signal.SIGSTOP)
        try:
            yield
        finally:
            if fault == "killed":
                self.cluster.restart(node.name)
            else:
                os.kill(self.cluster.pid(node.name), signal.SIGCONT)
        self.cluster.wait_ready()

    def _try_to_lead(self, topic, node):
        (current,) = self.admin.describe_topics([topic])[0].partitions
        if len(current.in_sync_replica_ids) < 3:
            return False
        if current.leader_id == current.replica_ids[0] == node.node_id:
            return True
        replicas = sorted(current.replica_ids, key=lambda replica: replica != node.node_id)
        self.admin.alter_partition_reassignments({TopicPartition(topic, 0): replicas})
        with suppress(MillstreamError):
            self.admin.elect_leaders(partitions=[TopicPartition(topic, 0)])
        return False


@contextmanager
def alerting_cluster(folder, config=None):
    """Run the nodes and the receivers, with ``RULE``."""
    with ExitStack() as stack:
        alertmanager = stack.enter_context(running_alertmanager(folder / "alertmanager"))
        webhook = stack.enter_context(Webhook())
        cluster = stack.enter_context(LocalCluster.create(folder / "nodes", config=config))
        voters = cluster.plan.with_role("metadata")
        nodes = tuple(replace(node, config=node.config | _COMBINED) for node in voters)
        cluster.plan = replace(cluster.plan, nodes=nodes)
        stack.callback(cluster.kill_all)
        cluster.start()
        servers = ",".join(node.address for node in nodes)
        admin = stack.enter_context(Admin(bootstrap_servers=servers))
        admin.create_topics([NewTopic(TOPIC, 1, 3)])
        producer = stack.enter_context(Producer(bootstrap_servers=servers))
        alerting = Alerting(cluster, admin, producer, webhook, alertmanager)
        alerting.create(RULE)
        yield alerting
