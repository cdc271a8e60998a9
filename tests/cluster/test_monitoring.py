"""A real Prometheus monitors a small cluster with the configuration in deploy/. Every dashboard
panel has data, the overview names the nodes that are down, and each alert fires for its fault and
clears afterwards."""

import contextlib
import itertools
import math
import os
import re
import resource
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any

import pytest
import yaml

from millstream import (
    Admin,
    AlertRule,
    Consumer,
    DiskFullError,
    MillstreamError,
    NewTopic,
    Policy,
    Producer,
    TimedOutError,
    TopicPartition,
)
from millstream_server.archive.backup_objects.names import CHUNK
from millstream_server.local_cluster import ReservedPorts
from millstream_server.local_cluster.supervisor import LocalCluster
from tests.cluster.dashboards import Viewer, all_panels, expressions, labels_shown
from tests.cluster.process_status import children
from tests.cluster.prometheus import DEPLOY, INTERVAL_S, Prometheus
from tests.cluster.test_full_disk import fill_up, mounted
from tests.fakes.certificate_authority import Authority
from tests.fakes.identity_provider import AUDIENCE, ISSUER, Signer, jwks_of
from tests.fakes.webhook import Webhook
from tests.queue_worker import fail_jobs
from tests.tiered_topics import TieredTopic, archive_settings
from tests.waiting import wait_until

pytestmark = pytest.mark.full

CLUSTER_ID = "watched"
TOPIC, GROUP = "logs", "readers"
TRANSACTIONAL_TOPIC = "orders"
QUEUE_TOPIC, QUEUE = "jobs", "workers"
FLOODED_TOPIC = "flood"
METADATA_ID, SYSLOG_BROKER_ID, SMALL_BROKER_ID, COORDINATOR_ID = 1, 2, 3, 4
BACKUP_ALERTS = ("BackupOverdue", "RestoreFailing", "ErasurePending")


class Watched:
    """A TLS cluster with one metadata node, two brokers, and a coordinator whose certificate
    expires soon. The metadata node has a JWKS."""

    def __init__(self, folder: Path) -> None:
        self.authority = Authority(folder / "authority")
        self.jwks = folder / "jwks.json"
        self.jwks.write_bytes(jwks_of(Signer("key").jwk))
        jwts = {
            "authentication.mode": "optional",
            "jwt.jwks.file": str(self.jwks),
            "jwt.jwks.refresh.ms": "1000",
            "jwt.issuer": ISSUER,
            "jwt.audience": AUDIENCE,
        }
        self.ports = ReservedPorts()
        self.syslog_port = self.ports.take()
        syslog = {"syslog.listener": f"127.0.0.1:{self.syslog_port}", "syslog.user": "syslog"}
        self.cluster = LocalCluster.create(
            folder / "cluster",
            metadata=1,
            brokers=2,
            coordinators=1,
            cluster_id=CLUSTER_ID,
            config={
                "replica.lag.time.max.ms": 2000,
                "offsets.topic.num.partitions": 1,
                "group.stuck.timeout.ms": 20_000,
                **archive_settings(folder / "archive"),
            },
            node_configs={
                node_id: self.authority.node(
                    CLUSTER_ID, node_id, days=5 if node_id == COORDINATOR_ID else None
                )
                | (jwts if node_id == METADATA_ID else {})
                | (syslog if node_id == SYSLOG_BROKER_ID else {})
                | ({"log.retention.disk.bytes": 10**7} if node_id == SMALL_BROKER_ID else {})
                for node_id in range(1, 5)
            },
        )
        # Records that were written and not yet read by the group.
        self.unread = 0
        self.client: Mapping[str, Any] = {
            **self.authority.client(),
            "bootstrap.servers": self.cluster.bootstrap_servers,
        }

    @contextlib.contextmanager
    def traffic(self) -> Iterator[None]:
        """Write records, which a group eventually reads and commits in full."""
        stop = threading.Event()

        def run() -> None:
            reading = {**self.client, "group.id": GROUP, "auto.offset.reset": "earliest"}
            with (
                Producer.from_config(self.client) as producer,
                Consumer.from_config(reading) as consumer,
            ):
                consumer.subscribe([TOPIC])
                while self.unread or not stop.is_set():
                    producer.send_and_wait(TOPIC, b"line")
                    self.unread += 1
                    self.unread -= sum(map(len, consumer.getmany(timeout_ms=100).values()))
                    consumer.commit()

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    @contextlib.contextmanager
    def failing_policies(self) -> Iterator[None]:
        """Kill the parents of the brokers' workers before they can start a policy worker."""
        stop = threading.Event()
        brokers = [self.cluster.pid(name) for name in ("broker-1", "broker-2")]

        def run() -> None:
            while not stop.wait(0.05):
                for pid in itertools.chain.from_iterable(map(children, brokers)):
                    with contextlib.suppress(OSError):
                        os.kill(pid, signal.SIGKILL)

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    def send_malformed_logs(self, path: str) -> None:
        context = ssl.create_default_context(cafile=self.authority.ca)
        context.load_cert_chain(*self.authority.issue("shipper"))
        address = self.cluster.bootstrap_servers.split(",")[0]
        with contextlib.closing(HTTPSConnection(address, context=context)) as connection:
            connection.request("POST", path, b"{", {"content-type": "application/json"})
            assert connection.getresponse().status == 400

    @contextlib.contextmanager
    def transaction(self) -> Iterator[None]:
        """Keep a transaction with one record open, and commit it at the end."""
        config = {**self.client, "transactional.id": "t", "transaction.timeout.ms": 3_600_000}
        with Producer.from_config(config) as producer, producer.transaction():
            producer.send_and_wait(TRANSACTIONAL_TOPIC, b"order")
            yield

    @contextlib.contextmanager
    def hung_consumer(self, admin: Admin) -> Iterator[None]:
        """Keep a consumer from getting past its second record, and delete its topic at the end."""
        admin.create_topics([NewTopic("hung", 1, 2)])
        with Producer.from_config(self.client) as producer:
            for value in (b"good", b"bad"):
                producer.send("hung", value)
        config = {**self.client, "group.id": "hung", "auto.offset.reset": "earliest"}
        with Consumer.from_config(config) as consumer:
            consumer.subscribe(["hung"])
            assert consumer.poll(60) is not None
            consumer.commit()
            yield
        admin.delete_topics(["hung"])

    def fill_queue(self, admin: Admin) -> None:
        """Leave a queue without workers, with one dead letter and one unfinished record."""
        admin.create_topics([NewTopic(QUEUE_TOPIC, 1, 2)])
        with Producer.from_config(self.client) as producer:
            for job in (b"bad", b"waiting"):
                producer.send_and_wait(QUEUE_TOPIC, job)
        fail_jobs(self.client, QUEUE, QUEUE_TOPIC, 1)

    def flood(self, disk: Path) -> None:
        """Write to a new topic until it is rejected, after taking most of the disk."""
        (disk / "filler").write_bytes(bytes(shutil.disk_usage(disk).free - 20_000_000))
        with Admin.from_config(self.client) as admin:
            admin.create_topics([NewTopic(FLOODED_TOPIC, 1, 2, {"segment.bytes": "1000000"})])
        config = {**self.client, "delivery.timeout.ms": 2000, "request.timeout.ms": 1000}
        with Producer.from_config(config) as producer, contextlib.suppress(DiskFullError):
            while True:
                with contextlib.suppress(TimedOutError):
                    producer.send_and_wait(FLOODED_TOPIC, bytes(100_000))

    def write_unread(self) -> None:
        """Write a record that the group does not read."""
        with Producer.from_config({**self.client, "acks": 1}) as producer:
            producer.send_and_wait(TOPIC, b"line")
        self.unread += 1


def check_panels(prometheus: Prometheus, admin: Admin) -> None:
    """Wait until every query of the dashboards returns numbers, with the labels that it shows."""
    empty = {
        f"{name}: {target['refId']}": (expression, labels_shown(panel, target))
        for name, panel in all_panels()
        for target, expression in zip(panel["targets"], expressions(panel), strict=True)
    }
    deadline_s = time.monotonic() + 120
    for retention_ms in itertools.count(86_400_000):
        # The commit latency has a value only while the metadata changes.
        admin.alter_configs({TOPIC: {"retention.ms": retention_ms}})
        time.sleep(INTERVAL_S)
        for name, (expression, shown) in tuple(empty.items()):
            found = prometheus.series(expression)
            assert all(shown <= labels.keys() for labels, _ in found), name
            if found and not any(math.isnan(value) for _, value in found):
                del empty[name]
        if not empty:
            return
        assert time.monotonic() < deadline_s, f"no data: {list(empty)}"


def break_archive(prometheus: Prometheus, topic: TieredTopic, folder: Path) -> set[str]:
    """Cause each fault of the archive, and return the alerts. Deleting the topic clears them."""
    hidden = folder.rename(folder.with_name("hidden"))
    topic.append()
    seen = prometheus.wait_firing("ArchiveUnusable", "ArchiveBacklog")
    hidden.rename(folder)
    topic.wait_until_evicted()
    topic.contradict()
    topic.lose_objects()
    return seen | prometheus.wait_firing("ArchiveStopped", "ArchiveObjectLost")


def wait_overview(viewer: Viewer, health: str, *down: str) -> None:
    """Wait until the overview shows this health, and exactly these nodes as down."""
    wait_until(
        lambda: (
            viewer.states("overview/Health") == {"Health": health}
            and viewer.legends("overview/Nodes down").keys() == set(down)
        ),
        f"the overview shows {health} and {down}",
        INTERVAL_S,
    )


def open_descriptors(pid: int) -> int:
    """The number of file descriptors that a process has open, once those of past calls are
    closed."""
    before, now = -1, 0
    while before != now:
        before, now = now, len(list(Path(f"/proc/{pid}/fd").iterdir()))
        time.sleep(1)
    return now


def hurried_rules(*, of_backups: bool = False) -> dict[str, Any]:
    """The shipped alerts, with their durations shortened from minutes to seconds."""
    rules: dict[str, Any] = yaml.safe_load((DEPLOY / "prometheus" / "alerts.yml").read_text())
    group = rules["groups"][0]
    group["rules"] = [r for r in group["rules"] if r["alert"].endswith(BACKUP_ALERTS) == of_backups]
    for rule in group["rules"]:
        if "for" in rule:
            rule["for"] = "1s"
        rule["expr"] = (
            rule["expr"].replace("[1h]", "[20s]").replace("lag_seconds) > 300", "lag_seconds) > 1")
        )
        rule["expr"] = rule["expr"].replace("[10m]", "[10s]").replace("< 6 * 3600", "< 600")
        if "ConsumerStuck" in rule["alert"]:
            rule["expr"] = rule["expr"].replace("[6m]", "[10s]")
        if "Policy" in rule["alert"]:
            rule["expr"] = rule["expr"].replace("[3m]", "[10s]")
        if "Transaction" in rule["alert"]:
            rule["expr"] = re.sub(r"> \d+", "> 1", rule["expr"])
    return rules


def test_every_panel_has_data_and_each_alert_fires_for_its_fault(tmp_path: Path) -> None:
    watched = Watched(tmp_path)
    cluster = watched.cluster
    disk = cluster.node("broker-2").folder / "data"
    rules = hurried_rules()
    with (
        watched.ports,
        Webhook() as webhook,
        mounted(disk),
        cluster,
        Prometheus(tmp_path / "prometheus", cluster.plan, rules) as prometheus,
    ):
        viewer = Viewer(prometheus)
        seen = prometheus.wait_firing("NotScraped")
        wait_overview(viewer, "No metrics", "Unknown")
        cluster.start()
        with Admin.from_config(watched.client) as admin:
            settings = {
                "min.insync.replicas": "2",
                "flush.mode": "page_cache",
                "seal.enable": "false",
            }
            admin.create_topics([NewTopic(TOPIC, 2, 2, settings)])
            admin.create_topics([NewTopic(TRANSACTIONAL_TOPIC, 1, 2, {"min.insync.replicas": "2"})])
            with pytest.raises(MillstreamError):
                admin.delete_records({TopicPartition(TOPIC, 0): 1 << 40})
            webhook.status = 503
            admin.create_alert(AlertRule("lines", [TOPIC], above=0), webhook=webhook.url)
            admin.create_topics([NewTopic("deleted", 1, 2)])
            admin.create_alert(AlertRule("orphan", ["deleted"], above=0))
            tiered = TieredTopic(admin, watched.client, "tiered")
            admin.apply_policies([Policy("words", TOPIC, mask_regexes="line")])
            watched.fill_queue(admin)
            with watched.traffic(), watched.transaction():
                check_panels(prometheus, admin)
                seen |= prometheus.wait_firing("TransactionOpen")
                with watched.failing_policies():
                    seen |= prometheus.wait_firing("PolicyFailing")
            admin.delete_policy("words")
            seen |= prometheus.wait_firing("QueueStalled", "QueueDeadLetters")
            admin.delete_records({TopicPartition(QUEUE_TOPIC, 0): 2})
            seen |= prometheus.wait_firing("QueueRecordsDeleted")
            admin.delete_queue(QUEUE)
            with watched.hung_consumer(admin):
                seen |= prometheus.wait_firing("ConsumerStuck")
            seen |= break_archive(prometheus, tiered, tmp_path / "archive")
            admin.create_topics([NewTopic("single", 1, 1)])
            admin.delete_topics(["deleted", tiered.name])
            seen |= prometheus.wait_firing(
                "LowRedundancy", "AlertRuleFailing", "AlertDeliveryFailing"
            )
            webhook.status = 200
            admin.delete_alert("orphan")
            admin.delete_topics(["single"])
        wait_overview(viewer, "Healthy", "None")
        seen |= prometheus.wait_firing("CertificateExpires")
        prometheus.wait_quiet("CertificateExpires")

        watched.send_malformed_logs("/v1/logs")
        watched.send_malformed_logs("/loki/api/v1/push")
        seen |= prometheus.wait_firing("LokiLinesRejected")
        seen |= prometheus.wait_firing("OtlpLogsRejected")
        with socket.create_connection(("127.0.0.1", watched.syslog_port)) as endpoint:
            endpoint.sendall(b"999999 <14>an oversized message")
        seen |= prometheus.wait_firing("SyslogDropped")

        # A follower with a full disk could not store this record, which would then cause no lag.
        watched.write_unread()
        prometheus.wait_firing("ConsumerLag")

        # Exhaust resources while all nodes are running.
        watched.flood(disk)
        seen |= prometheus.wait_firing("DiskFillingUp", "DiskRejectsTopics", "DiskLimitExceeded")
        pid = cluster.pid("coordinator-1")
        assert pid is not None
        limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
        opened = open_descriptors(pid)
        # A scrape needs two or three file descriptors.
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (opened + 3, limits[1]))
        fill_up(disk / "filler")
        with Admin.from_config(watched.client) as admin:
            admin.alter_configs({FLOODED_TOPIC: {"seal.enable": "true"}})
        hidden_jwks = watched.jwks.rename(tmp_path / "hidden.json")
        seen |= prometheus.wait_firing(
            "DescriptorsLow",
            "ConsumerLag",
            "DiskSpaceLow",
            "DiskRefusesAppends",
            "JwksUnavailable",
            "SealingStuck",
        )
        lags = [f"{board}/Consumer lag in records" for board in ("overview", "topics", "groups")]
        wait_until(
            lambda: all(viewer.legends(name).get(GROUP, 0) > 0 for name in lags),
            "the dashboards show the group's lag",
            INTERVAL_S,
        )
        hidden_jwks.rename(watched.jwks)
        resource.prlimit(pid, resource.RLIMIT_NOFILE, limits)
        (disk / "filler").unlink()
        with Admin.from_config(watched.client) as admin:
            admin.delete_topics([FLOODED_TOPIC])
        watched.authority.node(CLUSTER_ID, COORDINATOR_ID)
        cluster.kill("coordinator-1")
        wait_overview(viewer, "No coordinator", "coordinator 4")
        cluster.restart("coordinator-1")
        with watched.traffic():
            pass
        prometheus.wait_quiet()

        # Cause failures and kill processes.
        log = cluster.node("broker-1").folder / "data" / "log"
        with watched.transaction():
            log.rename(log.with_name("away"))
            with Admin.from_config(watched.client) as admin:
                admin.create_topics([NewTopic("more", 1, 2)])
            seen |= prometheus.wait_firing(
                "LogDirectoryOffline", "PartitionsUnderMinInSync", "ReplicaLag"
            )
            cluster.kill("broker-1")
        seen |= prometheus.wait_firing("TransactionMarkersStuck")
        cluster.kill("broker-2")
        cluster.kill("coordinator-1")
        cluster.restart("coordinator-1")
        seen |= prometheus.wait_firing("NodeDown", "PartitionsWithoutLeader", "CoordinatorLoading")
        wait_overview(viewer, "Partitions offline", "broker 2", "broker 3")
        cluster.kill("metadata-1")
        seen |= prometheus.wait_firing("NoController")
        wait_overview(viewer, "No controller", "metadata 1", "broker 2", "broker 3")
        assert viewer.legends("overview/Controller").keys() == {"None"}
        assert viewer.legends("overview/Offline partitions") == {}
        assert viewer.states("quorum/Voter state") == {"node 1": "Down"}
        log.with_name("away").rename(log)
        cluster.restart("metadata-1")
        wait_until(lambda: prometheus.query("millstream_active_controller") == [1], "a controller")
        cluster.restart("broker-1")
        seen |= prometheus.wait_firing("NoAlertEvaluator")
        cluster.restart("broker-2")
        seen |= prometheus.wait_firing("PossibleLoss")
        prometheus.wait_quiet()
        assert seen == {
            rule["alert"].removeprefix("Millstream") for rule in rules["groups"][0]["rules"]
        }


def test_the_alerts_of_backups_fire_and_clear(tmp_path: Path) -> None:
    archive, separate = tmp_path / "archive", tmp_path / "separate"
    config = {**archive_settings(archive), "backup.interval.ms": 1000}
    cluster = LocalCluster.create(
        tmp_path / "cluster", metadata=1, brokers=3, coordinators=1, config=config
    )

    def run(*words: str, check: bool = True) -> None:
        command = [sys.executable, "-m", "millstream_server.cli", *words]
        subprocess.run([*command, "-b", cluster.bootstrap_servers], input=b"secret\n", check=check)

    with (
        cluster,
        Prometheus(tmp_path / "prometheus", cluster.plan, hurried_rules(of_backups=True)) as alerts,
    ):
        cluster.start()
        run("topic", "create", "orders", "-p", "1")
        run("produce", "orders")
        run("backup", separate.as_uri())
        [chunk] = separate.rglob(f"*{CHUNK}")
        chunk.unlink()
        run("restore", "--topic", "orders", "--as", "copy", "--from", separate.as_uri())
        run("topic", "create", "leaks", "-p", "1")
        run("produce", "leaks")
        cluster.kill("broker-3")
        run("erase", "leaks", "secret", "--yes", "--wait", "0s", check=False)
        hidden = archive.rename(tmp_path / "hidden")
        alerts.wait_firing("RestoreFailing", "ErasurePending")
        alerts.wait_firing("BackupOverdue")
        run("topic", "delete", "copy", "--yes")
        hidden.rename(archive)
        cluster.restart("broker-3")
        alerts.wait_quiet()
