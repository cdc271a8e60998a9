"""Rules on real groups, queues and health findings."""

import re
import secrets
import shlex
from dataclasses import replace

import pytest

from millstream import (
    Admin,
    AlertDestination,
    AlertRule,
    Consumer,
    InvalidRequestError,
    NewTopic,
    Producer,
    QueueConsumer,
    ResourceAlreadyExistsError,
)
from millstream.record import queue_headers
from millstream.testing import Cluster
from millstream_server.alerts.evaluator import dead_letter_reader
from millstream_server.cli.main import main
from tests.fakes.webhook import Webhook
from tests.waiting import LIMIT_S, wait_until

pytestmark = pytest.mark.slow

CONSOLE = "https://console.example.com"
CONFIG = {"alerts.interval.ms": 100, "group.stuck.timeout.ms": 1000, "console.url": CONSOLE}
RECOMMENDED = ["cluster-health", "dead-letters", "disk-space", "stuck-groups", "unread-records"]


class Shop:
    """A topic with three orders, and a webhook. Groups and queues have the topic's name."""

    def __init__(self, cluster, admin, producer, webhook):
        self.admin, self.producer, self.webhook = admin, producer, webhook
        self.client = {"bootstrap_servers": cluster.bootstrap_servers}
        self.name = f"orders-{secrets.token_hex(4)}"
        self.hook = AlertDestination("", "webhook", webhook.url)
        admin.create_topics([NewTopic(self.name, 1)])
        for _ in range(3):
            producer.send_and_wait(self.name, "secret order")

    def create(self, kind, **fields):
        self.admin.apply_alerts([AlertRule(kind, kind=kind, **fields)], [self.hook])
        wait_until(lambda: self.admin.describe_alert(kind).evaluated_ms)

    def consumer(self, group_id):
        """Return a member that has committed the first order."""
        options = {"auto_offset_reset": "earliest", "enable_auto_commit": False}
        consumer = Consumer(self.name, group_id=group_id, **self.client, **options)
        assert consumer.poll(LIMIT_S).offset == 0
        consumer.commit()
        return consumer

    def send_dead_letter(self, group_id, **options):
        headers = {queue_headers.GROUP: group_id, queue_headers.TOPIC: self.name}
        self.producer.send_and_wait(f"{self.name}.failed", "x", headers=headers, **options)

    def received(self, **wanted):
        return wait_until(lambda: self.webhook.accepted(**wanted), str(wanted))[0].body

    def counts(self, rule):
        firing = self.admin.describe_alert(rule).firing
        return {one.group.get("group"): one.value for one in firing}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(config=CONFIG) as cluster:
        yield cluster


@pytest.fixture
def shop(cluster):
    with (
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
        Producer(bootstrap_servers=cluster.bootstrap_servers) as producer,
        Webhook() as webhook,
    ):
        yield (shop := Shop(cluster, admin, producer, webhook))
        for alert in admin.list_alerts():
            admin.delete_alert(alert.name)
        admin.delete_topics([shop.name])


@pytest.fixture
def run(shop, capsys):
    def run(command, *, succeeds=True):
        words = shlex.split(command.replace("$URL", shop.webhook.url))
        code = main(["alert", *words, "-b", shop.client["bootstrap_servers"]])
        output = "".join(capsys.readouterr())
        assert (code == 0) == succeeds, output
        return output

    return run


def test_the_recommended_rules_notify_once_of_a_stuck_group_and_not_of_a_nightly_job(shop, run):
    assert run("recommend --webhook $URL").count(" created\n") == 1 + len(RECOMMENDED)
    # Without its delay, the rule on health would show a duplicate at once.
    health = replace(shop.admin.describe_alert("cluster-health").rule, for_ms=0)
    shop.admin.apply_alerts([health])
    shop.consumer("nightly").close()
    with shop.consumer(shop.name) as consumer:
        firing = shop.received(rule="stuck-groups", status="firing")
        assert f"stuck at offset 1 in partition 0 of {shop.name}" in firing["summary"]
        assert firing["group"] == {"group": shop.name, "topic": shop.name}
        assert firing["link"] == f"{CONSOLE}/#/groups/{shop.name}"
        assert "secret" not in str(firing)
        assert "is stuck at offset 1" in run("describe stuck-groups")
        assert " 2 records  stuck group" in run("list")
        wait_until(lambda: "GROUP_STUCK" in str(shop.admin.describe_health()))
        seen_ms = shop.admin.describe_alert("stuck-groups").evaluated_ms + 1500
        wait_until(lambda: shop.admin.describe_alert(health.name).evaluated_ms > seen_ms)
        assert [consumer.poll(LIMIT_S).offset for _ in range(2)] == [1, 2]
        consumer.commit()
        assert shop.received(status="resolved")["alert_id"] == firing["alert_id"]
    assert len(shop.webhook.requests) == 2
    wait_until(lambda: len(shop.admin.list_alert_history("stuck-groups")) == 2)
    assert " 2 records  The group" in run("history stuck-groups")


def test_a_rule_for_a_group_that_does_not_exist_is_created_with_a_warning(shop, run):
    shop.consumer(shop.name).close()
    command = f"create typos --watch stuck --group {shop.name},orders-*,biling,shp-*"
    # A broker reuses its listing of the groups for a second.
    wait_until(lambda: shop.name not in run(f"{command} --dry-run"))
    output = run(command)
    assert "rule typos created" in output
    assert re.findall(r"There is no (.*?)\.", output) == [
        "group 'biling'",
        "group that matches 'shp-*'",
    ]


def test_repeating_the_recommendation_keeps_edits_and_restores_deleted_rules(shop, run):
    assert "say whom to notify" in run("recommend", succeeds=False)
    run("recommend --webhook $URL")
    edited = replace(shop.admin.describe_alert("stuck-groups").rule, group_ids=["a*"])
    shop.admin.apply_alerts([edited])
    shop.admin.delete_alert("disk-space")
    output = run("recommend --webhook $URL")
    assert (output.count(" created\n"), output.count(" unchanged\n")) == (1, len(RECOMMENDED))
    assert [alert.name for alert in shop.admin.list_alerts()] == RECOMMENDED
    assert shop.admin.describe_alert("stuck-groups").rule == edited
    shop.admin.apply_alerts([AlertRule("disk-space", shop.name, above=1)])
    with pytest.raises(ResourceAlreadyExistsError, match="is not the recommended one"):
        shop.admin.create_recommended_alerts()


def test_lag_and_backlog_rules_watch_the_selected_groups_and_queues(shop):
    shop.consumer("shop-billing").close()
    shop.consumer("other").close()
    with QueueConsumer(shop.name, group="shop-mail", **shop.client) as queue:
        queue.receive(1, timeout=LIMIT_S)[0].accept()
    shop.create("lag", topics=[shop.name], group_ids=["shop-*"], window_ms=1000)
    shop.create("backlog", topics=["orders-*"], group_ids=["other"], above=1)
    of_queue = shop.received(rule="lag", group={"queue": "shop-mail", "topic": shop.name})
    assert of_queue["link"] == f"{CONSOLE}/#/queues/shop-mail"
    shop.received(rule="lag", group={"group": "shop-billing", "topic": shop.name})
    assert shop.received(rule="backlog")["value"] == 2
    assert [alert.firing_total for alert in shop.admin.list_alerts()] == [1, 2]
    shop.admin.delete_topics([shop.name])
    assert "was deleted" in shop.received(rule="backlog", status="resolved")["summary"]
    wait_until(lambda: "selects no consumer" in str(shop.admin.describe_alert("lag").warnings))
    shop.admin.create_topics([shop.name])


def test_a_retention_rule_reports_records_that_a_group_has_lost(shop):
    shop.consumer(shop.name).close()
    shop.admin.alter_configs({shop.name: {"retention.ms": "2000"}})
    shop.create("retention", window_ms=3_600_000)
    assert shop.received(status="firing")["group"] == {"group": shop.name, "topic": shop.name}


def test_the_dead_letters_of_a_queue_and_of_a_group_fire_separately(shop, monkeypatch):
    monkeypatch.setattr(dead_letter_reader, "_QUERIES_MAX", 1)
    shop.create("dead_letters", window_ms=1000)
    shop.send_dead_letter("billing", timestamp_ms=1)
    options = {"group": "mail", "dead_letters": f"{shop.name}-letters"}
    with QueueConsumer(shop.name, **options, **shop.client) as queue:
        queue.receive(1, timeout=LIMIT_S)[0].reject()
    for kind, group_id, topic, page in (
        ("group", "billing", f"{shop.name}.failed", f"logs?topics={shop.name}.failed&"),
        ("queue", "mail", f"{shop.name}-letters", "queues/mail"),
    ):
        group = {kind: group_id, "topic": shop.name}
        firing = shop.received(status="firing", group=group)
        assert (
            firing["summary"] == f"The {kind} {group_id} has 1 new dead letter "
            f"from {shop.name} in {topic}"
        )
        assert firing["link"].startswith(f"{CONSOLE}/#/{page}")
        shop.received(status="resolved", group=group)


def test_dead_letters_count_in_a_topic_that_names_its_sources(shop):
    shop.create("dead_letters")
    name = f"{shop.name}-parked"
    shop.admin.create_topics([NewTopic(name, 1, configs={"dead.letter.sources": shop.name})])
    headers = {queue_headers.GROUP: "billing", queue_headers.TOPIC: shop.name}
    shop.producer.send_and_wait(name, "x", headers=headers)
    wait_until(lambda: shop.counts("dead_letters") == {"billing": 1})


def test_only_new_dead_letters_count_and_a_flood_is_not_read_completely(shop, monkeypatch):
    shop.send_dead_letter("old")
    shop.create("dead_letters")
    shop.producer.send_and_wait(f"{shop.name}.failed", "no headers")
    for _ in range(3):
        shop.send_dead_letter("new")
    wait_until(lambda: shop.counts("dead_letters") == {"new": 3})
    monkeypatch.setattr(dead_letter_reader, "LETTERS_MAX", 2)
    headers = {queue_headers.GROUP: "flood", queue_headers.TOPIC: shop.name}
    with Producer(linger_ms=60_000, **shop.client) as producer:
        for _ in range(9):
            producer.send(f"{shop.name}.failed", "x", headers=headers, partition=0)
    wait_until(lambda: shop.counts("dead_letters") == {"new": 3, "flood": 2})


def test_a_dead_letter_fires_although_the_evaluator_restarts_before_it_reads_it():
    with (
        Cluster(config=CONFIG | {"alerts.interval.ms": 30_000}) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
        Producer(bootstrap_servers=cluster.bootstrap_servers) as producer,
        Webhook() as webhook,
    ):
        shop = Shop(cluster, admin, producer, webhook)
        shop.create("dead_letters")
        shop.send_dead_letter("billing")
        cluster.restart(1)
        assert shop.received(status="firing")["count"] == 1


def test_a_restart_does_not_resolve_the_lag_alert_of_a_group_without_a_consumer():
    # The coordinator takes a sample every second.
    with (
        Cluster(config=CONFIG | {"group.stuck.timeout.ms": 10_000}) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
        Producer(bootstrap_servers=cluster.bootstrap_servers) as producer,
        Webhook() as webhook,
    ):
        shop = Shop(cluster, admin, producer, webhook)
        shop.consumer("billing").close()
        shop.create("lag", window_ms=2000)
        shop.received(status="firing")
        cluster.restart(1)
        wait_until(lambda: any((one.lag_ms or 0) > 2000 for one in admin.describe_lag().groups))
        seen_ms = admin.describe_alert("lag").evaluated_ms or 0
        wait_until(lambda: (admin.describe_alert("lag").evaluated_ms or 0) > seen_ms)
        assert [one.kind for one in admin.list_alert_history("lag")] == ["firing"]


def test_a_health_rule_notifies_of_a_finding_and_its_end(shop):
    shop.create("health", findings=["QUEUE_TOPIC_COMPACTED"])
    with QueueConsumer(shop.name, group=shop.name, **shop.client) as queue:
        queue.receive(1, timeout=LIMIT_S)[0].accept()
    shop.admin.alter_configs({shop.name: {"cleanup.policy": "compact"}})
    firing = shop.received(status="firing", group={"finding": "QUEUE_TOPIC_COMPACTED"})
    assert f"Warning: queue `{shop.name}` on `{shop.name}` can lose" in firing["summary"]
    assert firing["link"] == f"{CONSOLE}/#/cluster"
    shop.admin.alter_configs({shop.name: {"cleanup.policy": "delete"}})
    shop.received(status="resolved")


def test_every_kind_survives_an_export_and_none_can_be_tested_on_the_past(shop, run, tmp_path):
    for command in (
        f"a {shop.name} --lag 90s --group 'x*,y'",
        "b --backlog 0 --group z",
        "c --retention 6h",
        "d --watch stuck --for 1m",
        "e --watch dead-letters --within 1h",
        "f --watch health --findings BACKUP_OVERDUE,DISK_FILLING",
        "g --watch health --ignore-findings TWO_VOTERS",
    ):
        run(f"create {command}")
    listed = run("list")
    for condition in ("lag > 1m30s", "backlog > 0", "stuck group, for 1m", "dead letters in 1h"):
        assert condition in listed
    (tmp_path / "rules.yaml").write_text(run("export"))
    assert run(f"apply {tmp_path / 'rules.yaml'}").count(" unchanged\n") == 7
    assert "only a rule on lines can be tested" in run("test a", succeeds=False)
    with pytest.raises(InvalidRequestError, match="only a rule on lines"):
        shop.admin.test_alert(AlertRule("draft", kind="stuck"))


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--lag 1m --above 3", "exactly one of"),
        ("--lag 1m --watch stuck", "exactly one of"),
        ("--lag 1m --within 5m", "take no --within"),
        ("--above 3", "name the topics"),
        ("orders error --watch stuck", "cannot have a query"),
        ("orders --watch health", "cannot have topics"),
        ("orders --above 1 --group a", "cannot have groups"),
        ("--backlog 5 --within 1h", "cannot have a window"),
        ("--watch health --findings disk_filing", "similar codes are DISK_FILLING"),
        ("--watch health --findings GROUP_STUCK", "a rule of the kind stuck or retention"),
    ],
)
def test_options_that_do_not_fit_the_kind_are_rejected(run, options, message):
    assert message in " ".join(run(f"create a {options}", succeeds=False).split())
