"""The versions that are compared, and their clusters."""

import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from millstream import Admin, Consumer, NewTopic, TopicPartition
from millstream_server.local_cluster import LocalCluster, NodePlan, ReservedPorts
from millstream_server.local_cluster.plan import plan_cluster, port_count
from millstream_server.local_cluster.supervisor import format_folders
from tests.cluster.released import format_with, python, unpack_release
from tests.repository import ROOT

PARTITIONS = 3
_COMMAND_LINE = ("-m", "millstream_server.cli")


class BenchmarkError(Exception):
    """A measurement cannot run, or its result would be invalid."""


@dataclass(frozen=True)
class Version:
    """A source tree. It runs with the interpreter and the libraries of this checkout."""

    name: str
    source: Path

    @property
    def has_kafka_port(self) -> bool:
        return (self.source / "services" / "millstream_server" / "kafka").is_dir()

    @property
    def has_loki_push(self) -> bool:
        service = self.source / "protos" / "millstream" / "v1" / "line_service.proto"
        return service.is_file() and "rpc PushStreams" in service.read_text()

    @property
    def python(self) -> list[str]:
        """The command that starts the interpreter with this version's packages."""
        return [sys.executable] if self.source == ROOT else python(self.source)

    def command(self, *arguments: str, program: Sequence[str] = _COMMAND_LINE) -> list[str]:
        """Return the command that runs this version's ``millstream`` with the arguments."""
        return [*self.python, *program, *arguments]

    @contextmanager
    def cluster(
        self,
        brokers: int,
        broker_program: Sequence[str] = _COMMAND_LINE,
        config: Mapping[str, str] | None = None,
        *,
        metadata: int = 1,
        coordinators: int = 1,
    ) -> Iterator[LocalCluster]:
        """Run brokers, metadata nodes and coordinators. ``broker_program`` holds the arguments
        with which Python starts the command line of a broker."""

        def command(node: NodePlan) -> list[str]:
            program = broker_program if node.role == "broker" else _COMMAND_LINE
            return self.command("serve", "--config", str(node.config_path), program=program)

        prepare = format_folders if self.source == ROOT else partial(format_with, self.source)
        kafka_count = brokers + coordinators if self.has_kafka_port else 0
        with (
            tempfile.TemporaryDirectory(prefix="millstream-bench-") as folder,
            ReservedPorts() as ports,
        ):
            plan = plan_cluster(
                Path(folder),
                ports.take_all([0] * port_count(metadata, brokers, coordinators)),
                cluster_id="bench",
                metadata=metadata,
                brokers=brokers,
                coordinators=coordinators,
                config=config,
                kafka_ports=ports.take_all([0] * kafka_count),
            )
            cluster = LocalCluster(plan, command=command, prepare=prepare)
            try:
                cluster.start()
                yield cluster
            finally:
                cluster.kill_all()


CHECKOUT = Version("this checkout", ROOT)


def unpack(revision: str, folder: Path) -> Version:
    """Extract a git revision below ``folder``. Raises BenchmarkError if git does not know it."""
    command = ["git", "rev-parse", "--verify", "--quiet", f"{revision}^{{commit}}"]
    if subprocess.run(command, cwd=ROOT, capture_output=True, check=False).returncode:
        raise BenchmarkError(f"BASELINE: this clone has no commit {revision}")
    return Version(revision, unpack_release(folder, revision))


def broker_pids(cluster: LocalCluster) -> list[int]:
    """Return the process ids of a running cluster's brokers."""
    return [pid for node in cluster.plan.with_role("broker") if (pid := cluster.pid(node.name))]


def create_topic(
    cluster: LocalCluster, topic: str, flush_mode: str = "page_cache", token: str | None = None
) -> bytes:
    """Create a topic with a replica of each partition on every broker, and return its id."""
    replicas = len(cluster.plan.with_role("broker"))
    with Admin(bootstrap_servers=cluster.bootstrap_servers, token=token) as admin:
        admin.create_topics([NewTopic(topic, PARTITIONS, replicas, {"flush.mode": flush_mode})])
        admin.wait_for_topics([topic])
        (described,) = admin.describe_topics([topic])
    if len({partition.leader_id for partition in described.partitions}) < replicas:
        raise BenchmarkError(f"not every broker leads a partition of {topic}")
    return described.topic_id


def stored_records(cluster: LocalCluster, topic: str) -> int:
    """Return the sum of the log end offsets of a topic that ``create_topic`` has created."""
    with Consumer(bootstrap_servers=cluster.bootstrap_servers) as consumer:
        partitions = [TopicPartition(topic, number) for number in range(PARTITIONS)]
        return sum(consumer.end_offsets(partitions).values())
