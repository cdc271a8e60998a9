"""The page of metrics, from scrapes of a running cluster."""

import ssl
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import grpc
from prometheus_client.parser import text_string_to_metric_families

import millstream
from millstream import (
    Admin,
    AlertDestination,
    AlertRule,
    Consumer,
    MillstreamError,
    NewTopic,
    Policy,
    Producer,
)
from millstream_metadata.metadata_version import OLDEST_VERSION
from millstream_server.local_cluster import LocalCluster, ReservedPorts
from tests.cluster.scraping import scrape
from tests.fakes.certificate_authority import Authority
from tests.fakes.kafka_admin import KafkaAdmin
from tests.tiered_topics import archive_settings
from tests.waiting import wait_until
from tools.generators.reference.markdown import NOTE, table

UNITS = (
    ("timestamp_seconds", "Unix time, seconds"),
    ("seconds", "seconds"),
    ("bytes", "bytes"),
    ("records", "records"),
    ("offset", "offset"),
    ("high_watermark", "offset"),
)
ROLES = {"broker": "Brokers", "metadata": "Metadata nodes", "coordinator": "Group coordinators"}


@dataclass
class Family:
    """A metric, as the nodes of a cluster report it."""

    kind: str
    text: str
    labels: dict[str, None]
    roles: set[str]


def serve_everything(folder: Path) -> Iterator[tuple[str, str]]:
    """Yield the role and the metrics of each node of a small cluster, after a workload that makes
    every metric appear."""
    authority = Authority(folder / "authority")
    ids = "reference"
    tls = {node_id: authority.node(ids, node_id) for node_id in (1, 2, 3)}
    settings = {"offsets.topic.num.partitions": 1, "metadata.version.max": OLDEST_VERSION}
    with (
        ReservedPorts() as ports,
        LocalCluster.create(
            folder / "cluster",
            metadata=1,
            brokers=1,
            coordinators=1,
            cluster_id=ids,
            config={
                **settings,
                "syslog.listener": f"127.0.0.1:{ports.take()}",
                "syslog.user": "syslog",
            },
            node_configs=tls,
        ) as cluster,
    ):
        cluster.start()
        client = {**authority.client(), "bootstrap.servers": cluster.bootstrap_servers}
        reading = {**client, "group.id": "readers", "auto.offset.reset": "earliest"}
        with Admin.from_config(client) as admin:
            admin.create_topics([NewTopic("logs", 1)])
            partition = millstream.TopicPartition("logs", 0)
            try:
                admin.delete_records({partition: 1 << 40})
            except MillstreamError:
                pass  # counted
        with Producer.from_config(client) as producer:
            producer.send_and_wait("logs", b"line")
        for node in cluster.plan.nodes:
            call_as_a_node(node.address, client)
        call_as_a_kafka_client(cluster.kafka_bootstrap, client)
        with Consumer.from_config(reading, "logs") as consumer:
            consumer.getone()
            consumer.commit()
            [coordinator] = [node for node in cluster.plan.nodes if node.role == "coordinator"]
            wait_until(
                lambda: "group_lag_seconds{" in scrape(coordinator.admin_port), "the group's lag"
            )
            for node in cluster.plan.nodes:
                yield node.role, scrape(node.admin_port)
    yield from hold_a_transaction(folder)


def hold_a_transaction(folder: Path) -> Iterator[tuple[str, str]]:
    """Yield the roles and the metrics of nodes with an open transaction, an alert rule, a policy,
    an archive and a queue."""
    settings = {
        "offsets.topic.num.partitions": 1,
        "alerts.interval.ms": 200,
        **archive_settings(folder / "archive"),
    }
    with LocalCluster.create(
        folder / "transactions", metadata=1, brokers=1, coordinators=1, config=settings
    ) as cluster:
        cluster.start()
        servers = cluster.bootstrap_servers
        with Admin(bootstrap_servers=servers) as admin:
            admin.create_topics(
                [
                    NewTopic("logs", 1),
                    NewTopic("empty", 1, configs={"remote.storage.enable": "true"}),
                ]
            )
            unused = AlertDestination("unused", "webhook", f"http://{servers}")
            admin.apply_alerts([AlertRule("lines", ["empty"], above=0)], [unused])
            admin.create_policy(Policy("words", "logs", mask_regexes="line"))
            admin.reset_queue("workers", {"empty": 0})
        with (
            Producer(bootstrap_servers=servers, transactional_id="reference") as producer,
            producer.transaction(),
        ):
            producer.send_and_wait("logs", b"line")
            port = cluster.node("broker-1").admin_port
            wait_until(lambda: "archive_size_bytes{" in scrape(port), "the archive's size")
            yield "broker", scrape_with(port, "alert_value")
            port = cluster.node("coordinator-1").admin_port
            yield "coordinator", scrape_with(port, "queue_depth_records")


def scrape_with(port: int, name: str) -> str:
    """Return the first scrape that has a series of this metric."""
    return wait_until(lambda: f"{name}{{" in (text := scrape(port)) and text, name)


def call_as_a_node(address: str, client: dict[str, str]) -> None:
    """Call an internal RPC with a client certificate, so that a rejected request is counted."""
    read = [
        Path(client[f"ssl.{name}.location"]).read_bytes() for name in ("ca", "key", "certificate")
    ]
    credentials = grpc.ssl_channel_credentials(*read)
    with grpc.secure_channel(address, credentials) as channel:
        call = channel.unary_unary("/millstream_server.v1.ControllerService/Execute")
        try:
            call(b"", timeout=10)
        except grpc.RpcError:
            pass


def call_as_a_kafka_client(address: str, client: dict[str, str]) -> None:
    """Send a request to the Kafka port, so that a Kafka request is counted."""
    tls = ssl.create_default_context(cafile=client["ssl.ca.location"])
    tls.load_cert_chain(client["ssl.certificate.location"], client["ssl.key.location"])
    with KafkaAdmin(address, tls=tls) as admin:
        admin.topic("logs")


def unit(name: str, family: Family) -> str:
    if name.endswith("_info"):
        return "always 1"
    if family.text.startswith("1 "):
        return "0 or 1"
    return next((unit for ending, unit in UNITS if ending in name), "number")


def page() -> str:
    found: dict[str, Family] = {}
    with tempfile.TemporaryDirectory() as folder:
        for role, text in serve_everything(Path(folder)):
            for family in text_string_to_metric_families(text):
                if family.name.endswith("_created"):
                    continue
                name = family.name + ("_total" if family.type == "counter" else "")
                metric = found.setdefault(
                    name, Family(family.type, family.documentation, {}, set())
                )
                metric.roles.add(role)
                for sample in family.samples:
                    metric.labels |= dict.fromkeys(sample.labels.keys() - {"le"})
    sections = []
    chosen = {"Every node": set(ROLES), **{title: {role} for role, title in ROLES.items()}}
    chosen["Brokers and coordinators with a Kafka port"] = {"broker", "coordinator"}
    unlisted = [name for name, metric in found.items() if metric.roles not in chosen.values()]
    assert not unlisted, f"no section has {unlisted}"
    for title, roles in chosen.items():
        rows = [
            (
                f"`{name}`",
                metric.kind,
                unit(name, metric),
                ", ".join(f"`{label}`" for label in sorted(metric.labels)),
                metric.text,
            )
            for name, metric in sorted(found.items())
            if metric.roles == roles
        ]
        columns = ("metric", "type", "unit", "labels", "meaning")
        sections.append(f"## {title}\n\n{table(columns, rows)}")
    return f"""\
# Metrics

{NOTE}

Every node serves Prometheus metrics at `/metrics` on its admin port. Histograms have the series `_bucket`, `_sum` and
`_count`. See also [Monitoring](../operating/monitoring.md) and the [alerts](alerts.md).

A broker reports metrics for each partition unless `metrics.level` is `topic` or `cluster`. A broker that is down reports nothing, so
the active controller reports the cluster-wide counts, such as the number of under-replicated partitions.

The consumer group metrics include groups that use Kafka's classic protocol. For these groups, the state `assigning` corresponds to
PreparingRebalance, and `reconciling` to CompletingRebalance. In the Raft metrics, the label `group` names the Raft group, not a
consumer group.

{chr(10).join(sections)}"""
