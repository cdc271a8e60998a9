"""Kafka Streams: the page has the settings, and jobs/WordCount.java has the topology."""

from pathlib import Path
from typing import Any

from millstream import OffsetSpec
from tools.ecosystem.cluster import Cluster
from tools.ecosystem.programs import CheckError, install_java_job, java_job
from tools.ecosystem.word_count import StreamProcessor, topics_of_kind

# By default, a short run may end before it purges the repartition topic, and the cache writes only
# the last total of each commit.
_SETTINGS = "repartition.purge.interval.ms=1\nstatestore.cache.max.bytes=0\n"


class KafkaStreams(StreamProcessor):
    title = "Kafka Streams"
    version = "4.4.0"
    guarantees = ("exactly_once_v2", "at_least_once")

    @property
    def _installed(self) -> Path:
        return self.programs / f"kafka-streams-{self.version}"

    def install(self) -> None:
        versions = {"kafka.version": self.version}
        install_java_job("kafka_streams_pom.xml", "WordCount", versions, self._installed)

    def command(self, example: str, local: Path) -> list[str]:
        settings = local / "streams.properties"
        settings.write_text(f"{example}state.dir={local}/state\n{_SETTINGS}")
        return [*java_job("WordCount", self._installed, local), str(settings)]

    def check(self, cluster: Cluster) -> dict[str, Any]:
        figures = super().check(cluster)
        (topic,) = topics_of_kind(cluster, "repartition")
        if not any(cluster.offsets(topic, OffsetSpec.earliest()).values()):
            raise CheckError(f"the processed records of {topic} were not deleted")
        return figures
