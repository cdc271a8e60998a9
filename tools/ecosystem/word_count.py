"""The test of every stream processor: count words, lose the local state, and continue counting."""

import shutil
from abc import abstractmethod
from collections import Counter
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

from tools.ecosystem.cluster import BROKERS, Cluster
from tools.ecosystem.framework import Framework
from tools.ecosystem.page import Unsupported, section
from tools.ecosystem.programs import CheckError, Process, expect, running
from tools.figures import progress

_GROUP = "word-count"
_INPUT, _OUTPUT = "words", "counts"
_CLEANUP_POLICIES = {"repartition": "delete", "changelog": "compact"}
# The input of each run: 100 words, of which the nth occurs n times.
_WORDS = [f"word-{number}" for least in range(1, 101) for number in range(least, 101)]


class StreamProcessor(Framework):
    """A framework whose example reads the topic ``words`` and writes the topic ``counts``."""

    version: str
    # The kinds of topics that the job creates.
    internal_topics: tuple[str, ...] = ("repartition", "changelog")

    @abstractmethod
    def command(self, example: str, local: Path) -> list[str]:
        """Return the command that runs an example, with all its local state in an empty folder."""

    def stop(self, job: Process) -> None:
        """Stop a job that has committed all its input."""
        job.stop()

    def check(self, cluster: Cluster) -> dict[str, Any]:
        cluster.create_topics(_INPUT, _OUTPUT)
        first = self._count(cluster, run=1)
        second = self._count(cluster, run=2)
        # A job that had read its input again would also reach the correct totals.
        if recounted := {word for word, total in second - first if total <= _WORDS.count(word)}:
            raise CheckError(f"the restarted job counted {len(recounted)} words from zero")
        self._check_internal_topics(cluster)
        unsupported = section(self.title).unsupported
        for change in unsupported:
            self._check_failure(cluster, change)
        return {"version": self.version, "records": 2 * len(_WORDS), "errors": len(unsupported)}

    def _start(
        self, cluster: Cluster, change: Unsupported | None = None
    ) -> AbstractContextManager[Process]:
        local = self.folder / "local"
        if local.exists():
            shutil.rmtree(local)
        local.mkdir()
        example = section(self.title).example_for(cluster.kafka_bootstrap, change)
        return running(self.command(example, local), local / "job.log")

    def _count(self, cluster: Cluster, run: int) -> Counter[tuple[str, int]]:
        """Run the job on new input, and return all totals that it has written so far."""
        progress("counting" if run == 1 else "counting again without the local state")
        expected = Counter(_WORDS * run)
        cluster.produce(_INPUT, _WORDS)
        with self._start(cluster) as job:
            job.wait_until("the first totals", lambda: bool(_totals(cluster)))
            job.wait_until("all input was committed", lambda: _is_committed(cluster))
            self.stop(job)
        totals = _totals(cluster)
        final = dict(totals)
        for word in sorted({*final, *expected}):
            expect(f"the final total of {word}", final.get(word), expected.get(word))
        return Counter(totals)

    def _check_internal_topics(self, cluster: Cluster) -> None:
        for kind in self.internal_topics:
            topics, policy = topics_of_kind(cluster, kind), _CLEANUP_POLICIES[kind]
            expect(f"the number of {kind} topics", len(topics), 1)
            expect(f"the replicas of {topics[0]}", cluster.replication_factor(topics[0]), BROKERS)
            expect(f"the cleanup policy of {topics[0]}", cluster.cleanup_policy(topics[0]), policy)

    def _check_failure(self, cluster: Cluster, change: Unsupported) -> None:
        progress(f"expecting an error with {change.setting}")
        before = len(_totals(cluster))
        cluster.produce(_INPUT, _WORDS)
        with self._start(cluster, change) as job:
            job.wait_until(f"it reported {change.error}", lambda: change.error in job.output())
        expect(f"the number of totals with {change.setting}", len(_totals(cluster)), before)


def topics_of_kind(cluster: Cluster, kind: str) -> list[str]:
    """Return the repartition topics or the changelog topics."""
    # Quix Streams puts the kind first, and Kafka Streams last.
    return [name for name in cluster.topics() if name.startswith(kind) or name.endswith(kind)]


def _totals(cluster: Cluster) -> list[tuple[str, int]]:
    return [(key.decode(), int(value)) for key, value in cluster.records(_OUTPUT)]


def _is_committed(cluster: Cluster) -> bool:
    # The input comes first: a repartition topic is complete only once the input is committed.
    repartitioned = topics_of_kind(cluster, "repartition")
    return all(cluster.lag(_GROUP, topic) == 0 for topic in (_INPUT, *repartitioned))
