"""One Kafka broker, with the scripts of Kafka's distribution that the guide uses."""

import os
import shlex
from pathlib import Path

from tests.programs import QUICK_JVM
from tools.benchmarks.peers.servers.kafka import KafkaServers

# Maven Central has the jars but not the scripts, each of which only starts a main class.
_SCRIPTS = {
    "connect-mirror-maker.sh": "org.apache.kafka.connect.mirror.MirrorMaker",
    "kafka-configs.sh": "kafka.admin.ConfigCommand",
    "kafka-consumer-groups.sh": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "kafka-topics.sh": "org.apache.kafka.tools.TopicCommand",
}


class Kafka(KafkaServers):
    nodes = 1
    version = os.environ.get("KAFKA_VERSION") or KafkaServers.version
    maven_options = ("--activate-profiles", "tools")
    jvm_options = (*QUICK_JVM, "-Xmx512m")
    settings = ("log.cleaner.backoff.ms=500", "log.cleaner.dedupe.buffer.size=4194304")

    def write_scripts(self, folder: Path) -> None:
        """Create a folder like the ``bin`` folder of Kafka's distribution."""
        folder.mkdir()
        for name, main in _SCRIPTS.items():
            (folder / name).write_text(f'#!/bin/sh\nexec {shlex.join(self.java(main))} "$@"\n')
            (folder / name).chmod(0o755)
