"""The test of every stream processor: count words while nodes and the job itself are killed."""

import shutil
from abc import abstractmethod
from collections import Counter, defaultdict
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from typing import Any

from tools.ecosystem.cluster import BROKERS, Cluster
from tools.ecosystem.feeder import feeding
from tools.ecosystem.framework import Framework
from tools.ecosystem.page import Unsupported, section
from tools.ecosystem.programs import Process, expect, running
from tools.figures import progress

_GROUP = "word-count"
_INPUT, _OUTPUT = "words", "counts"
_CLEANUP_POLICIES = {"repartition": "delete", "changelog": "compact"}
# The input of the first run: 100 words, of which the nth occurs n times.
_WORDS = [f"word-{number}" for least in range(1, 101) for number in range(least, 101)]


class StreamProcessor(Framework):
    """A framework whose example reads the topic ``words`` and writes the topic ``counts``."""

    version: str
    # The example's setting for exactly-once processing, and its replacement for at-least-once.
    guarantees: tuple[str, str]
    # The kinds of topics that the job creates.
    internal_topics: tuple[str, ...] = ("repartition", "changelog")

    @abstractmethod
    def command(self, example: str, local: Path) -> list[str]:
        """Return the command that runs an example, with all its local state in a folder. The job
        must write one total for each input record."""

    def stop(self, job: Process) -> None:
        """Stop a job that has committed all its input."""
        job.stop()

    def check(self, cluster: Cluster) -> dict[str, Any]:
        cluster.create_topics(_INPUT, _OUTPUT)
        expected = Counter(_WORDS)
        self._count_at_least_once(cluster, expected)
        kills = self._count_exactly_once(cluster, expected)
        aborted = len(cluster.records(_OUTPUT, "read_uncommitted")) - expected.total()
        self._check_internal_topics(cluster)
        unsupported = section(self.title).unsupported
        for change in unsupported:
            self._check_failure(cluster, change)
        return {
            "version": self.version,
            "records": expected.total(),
            "aborted_totals": aborted,
            "kills": kills,
            "errors": len(unsupported),
        }

    def _start(
        self, cluster: Cluster, change: tuple[str, str] | None = None, *, keep_state: bool = False
    ) -> AbstractContextManager[Process]:
        local = self.folder / "local"
        if local.exists() and not keep_state:
            shutil.rmtree(local)
        local.mkdir(exist_ok=True)
        example = section(self.title).example_for(cluster.kafka_bootstrap, change)
        number = len(list(self.folder.glob("job-*.log"))) + 1
        return running(self.command(example, local), self.folder / f"job-{number}.log")

    def _count_at_least_once(self, cluster: Cluster, expected: Counter[str]) -> None:
        progress("counting at least once, without failures")
        cluster.produce(_INPUT, _WORDS)
        with self._start(cluster, self.guarantees) as job:
            self._finish(cluster, job, expected)

    def _count_exactly_once(self, cluster: Cluster, expected: Counter[str]) -> int:
        """Add the new input to ``expected``, and return the number of killed processes."""
        progress("counting exactly once, without the local state")
        with feeding(cluster, _INPUT, sorted(expected)) as written:
            with self._start(cluster) as job:
                _await_commits(cluster, job)
                kills = _kill_nodes(cluster, job)
            progress("killed the job, which keeps its local state")
            with self._start(cluster, keep_state=True) as job:
                _await_commits(cluster, job)
                progress("killing the job and its transaction coordinator, and the local state")
                with cluster.without(cluster.transaction_coordinator()):
                    job.kill()
        expected.update(written)
        with self._start(cluster) as job:
            self._finish(cluster, job, expected)
        return kills + 3

    def _finish(self, cluster: Cluster, job: Process, expected: Counter[str]) -> None:
        """Let the job process all input, stop it, and check everything that it has ever written."""
        job.wait_until("all input was committed", lambda: cluster.lag(_GROUP, _INPUT) == 0)
        job.wait_until("all totals arrived", lambda: len(_totals(cluster)) >= expected.total())
        # An open transaction would hide later duplicates from the check.
        job.wait_until("no transaction was open", partial(cluster.is_stable, _OUTPUT))
        self.stop(job)
        check_totals(_totals(cluster), expected)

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
        with self._start(cluster, (change.instead, change.setting)) as job:
            job.wait_until(f"it reported {change.error}", lambda: change.error in job.output())
        expect(f"the number of totals with {change.setting}", len(_totals(cluster)), before)


def topics_of_kind(cluster: Cluster, kind: str) -> list[str]:
    """Return the repartition topics or the changelog topics."""
    # Quix Streams puts the kind first, and Kafka Streams last.
    return [name for name in cluster.topics() if name.startswith(kind) or name.endswith(kind)]


def _totals(cluster: Cluster) -> list[tuple[str, int]]:
    return [(key.decode(), int(value)) for key, value in cluster.records(_OUTPUT)]


def check_totals(totals: list[tuple[str, int]], expected: Counter[str]) -> None:
    """Raise CheckError unless the totals of each word are 1, 2, 3 and so on up to its number of
    occurrences. A correct last total alone could hide a loss together with a duplicate."""
    by_word: defaultdict[str, list[int]] = defaultdict(list)
    for word, total in totals:
        by_word[word].append(total)
    for word in sorted({*by_word, *expected}):
        for place, total in enumerate(by_word[word], 1):
            expect(f"total number {place} of {word}", total, place)
        expect(f"the final total of {word}", len(by_word[word]), expected[word])


def _kill_nodes(cluster: Cluster, job: Process) -> int:
    """Kill the job's coordinators and every broker in turn, and return the number of kills."""
    victims = {
        "the transaction coordinator": cluster.transaction_coordinator,
        "the group coordinator": lambda: cluster.group_coordinator(_GROUP),
        **{f"broker {one}": partial(int, one) for one in cluster.broker_ids},
    }
    for name, node_id in victims.items():
        progress(f"killing {name}")
        with cluster.without(node_id()):
            _await_commits(cluster, job)
        _await_commits(cluster, job)
    return len(victims)


def _await_commits(cluster: Cluster, job: Process) -> None:
    """Wait until the job has committed twice, since the first commit may have begun earlier."""

    def has_more_than(count: int) -> bool:
        return len(_totals(cluster)) > count

    for _ in range(2):
        job.wait_until("it committed more totals", partial(has_more_than, len(_totals(cluster))))
