"""Kafka: three nodes, each both a broker and a controller."""

import base64
import uuid
from collections.abc import Sequence
from pathlib import Path

from tools.benchmarks.peers.install import program, run
from tools.benchmarks.peers.servers.peer import NODES, Servers, StartError

_FORMAT_TIMEOUT_S = 120
_LOGGING = """status = error
appender.console.type = Console
appender.console.name = console
appender.console.layout.type = PatternLayout
appender.console.layout.pattern = [%d] %p %m (%c)%n
rootLogger.level = WARN
rootLogger.appenderRef.console.ref = console
"""


class KafkaServers(Servers):
    """Clients name a node by its id."""

    packages = ("confluent-kafka", "aiokafka")
    nodes = NODES
    # The JVM compiles the hot code only after many requests.
    warm_up_runs = 8
    version = "4.3.1"
    # Options for Maven, such as a profile of kafka_pom.xml.
    maven_options: Sequence[str] = ()
    # The options of Kafka's start script, with a heap small enough for three nodes on one machine.
    jvm_options: Sequence[str] = (
        "-server",
        "-Xms256m",
        "-Xmx768m",
        "-XX:+UseG1GC",
        "-XX:MaxGCPauseMillis=20",
        "-XX:InitiatingHeapOccupancyPercent=35",
    )
    # Further lines of each node's properties file.
    settings: Sequence[str] = ()

    @classmethod
    def install(cls, programs: Path) -> str:
        java = program("java")
        if not list(programs.glob("kafka_*.jar")):
            pom = Path(__file__).with_name("kafka_pom.xml")
            goal = ["dependency:copy-dependencies", "-DincludeScope=runtime"]
            target = f"-DoutputDirectory={programs}"
            maven = [program("mvn"), "--quiet", "--batch-mode", "--file", str(pom)]
            run([*maven, *cls.maven_options, f"-Dkafka.version={cls.version}", *goal, target])
        run([java, "-version"])
        # A reused folder may contain a different version.
        (server,) = programs.glob("kafka_*.jar")
        return f"Kafka {server.stem.rpartition('-')[2]}"

    def start(self) -> None:
        (self.folder / "log4j2.properties").write_text(_LOGGING)
        brokers, controllers = self.ports(self.nodes), self.ports(self.nodes)
        voters = ",".join(f"{node}@127.0.0.1:{port}" for node, port in enumerate(controllers, 1))
        # The id must not begin with a dash, or it would be parsed as an option.
        cluster_id = "B" + base64.urlsafe_b64encode(uuid.uuid4().bytes).decode()[1:22]
        formatting = []
        for node, port in enumerate(brokers, 1):
            config = self._config(node)
            config.write_text(self._properties(node, port, controllers[node - 1], voters))
            options = ["format", "--cluster-id", cluster_id, "--config", str(config)]
            command = self.java("kafka.tools.StorageTool", *options)
            formatting.append(self.launch(f"format-{node}", command))
        for process in formatting:
            if not process.wait(_FORMAT_TIMEOUT_S) or process.exit_code:
                raise StartError("\n  ".join(process.log_tail(5)))
        self._processes.clear()
        for node in range(1, self.nodes + 1):
            self.launch(
                str(node),
                self.java("kafka.Kafka", str(self._config(node))),
                {"LOG_DIR": str(self.folder)},
            )
        for node, port in enumerate(brokers, 1):
            self.wait_for_port(str(node), port)
        self.connection["bootstrap"] = ",".join(f"127.0.0.1:{port}" for port in brokers)

    def sync_writes(self) -> None:
        self.connection["topic_configs"] = {"flush.messages": "1"}

    def _config(self, node: int) -> Path:
        return self.folder / f"{node}.properties"

    def java(self, main: str, *arguments: str) -> list[str]:
        """Return the command that runs one of Kafka's main classes."""
        return [
            program("java"),
            *self.jvm_options,
            "-Djava.awt.headless=true",
            f"-Dlog4j2.configurationFile=file:{self.folder}/log4j2.properties",
            "-cp",
            f"{self.programs}/*",
            main,
            *arguments,
        ]

    def _properties(self, node: int, port: int, controller_port: int, voters: str) -> str:
        majority = self.nodes // 2 + 1
        settings = "\n".join(self.settings)
        return f"""process.roles=broker,controller
node.id={node}
controller.quorum.voters={voters}
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}
advertised.listeners=PLAINTEXT://127.0.0.1:{port}
controller.listener.names=CONTROLLER
inter.broker.listener.name=PLAINTEXT
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
log.dirs={self.folder}/{node}
min.insync.replicas={majority}
auto.create.topics.enable=false
offsets.topic.replication.factor={self.nodes}
offsets.topic.num.partitions=3
transaction.state.log.replication.factor={self.nodes}
transaction.state.log.min.isr={majority}
transaction.state.log.num.partitions=3
group.initial.rebalance.delay.ms=0
{settings}
"""
