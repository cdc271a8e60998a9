"""Generates the fleet's lines, with fresh IDs and in constant memory.

Every pod is replaced twice during the period, and the clocks of the nodes differ by up to 1.5 s, so
the lines are not quite in the order of their times.
"""

from collections.abc import Iterator
from itertools import accumulate

from tools.benchmarks.search.entries import NODES, NS_PER_MS, NS_PER_S, Entry, Pod
from tools.benchmarks.search.fleet.facts import FleetFacts
from tools.benchmarks.search.fleet.formats import Line
from tools.benchmarks.search.fleet.questions import (
    ERRORS,
    FAILED_PATHS,
    field_questions,
    text_questions,
)
from tools.benchmarks.search.fleet.services import SERVICES, Service
from tools.benchmarks.search.fleet.values import FleetRandom, Moment, second_texts
from tools.benchmarks.search.labeled_corpus import EntryTotals, Sender
from tools.benchmarks.search.questions import HISTOGRAM, NEWEST, TRACE_ID, Question

_CHUNK_LINES = 2000
_MEAN_BYTES = 249
_DEPLOYMENTS = 3
_CLOCK_ERROR_NS = 750 * NS_PER_MS
# Kubernetes uses these characters in the names of pods.
_NAME_CHARACTERS = "bcdfghjklmnpqrstvwxz2456789"
_CUMULATIVE_SHARES = list(accumulate(service.share for service in SERVICES))
_UNSEALED_QUESTIONS = (TRACE_ID, FAILED_PATHS, ERRORS, HISTOGRAM, NEWEST)


class FleetCorpus:
    """About ``megabytes`` of lines. Each iteration yields the same entries, and collects ``totals``
    and ``facts`` again."""

    def __init__(self, megabytes: float, period_ns: range) -> None:
        self.period_ns = period_ns
        self.totals = EntryTotals()
        self.facts = FleetFacts()
        self._chunks = max(1, round(megabytes * 1e6 / _MEAN_BYTES / _CHUNK_LINES))

    def __iter__(self) -> Iterator[Entry]:
        self.totals = EntryTotals()
        self.facts = FleetFacts()
        random = FleetRandom(1)
        fleet = Fleet(random, self.period_ns, self._chunks * _CHUNK_LINES)
        for first in range(0, self._chunks * _CHUNK_LINES, _CHUNK_LINES):
            entries = []
            lines = []
            services = random.choices(SERVICES, cum_weights=_CUMULATIVE_SHARES, k=_CHUNK_LINES)
            for number, service in enumerate(services, first):
                entry, line = fleet.write(service, number)
                entries.append(entry)
                lines.append(line)
            self.totals.add(entries)
            self.facts.add_chunk(entries, lines)
            yield from entries

    def questions(self, sender: Sender, turn: int) -> dict[str, Question]:
        """Return the searches by name."""
        return {
            **text_questions(self.facts, sender, turn),
            **field_questions(self.facts, sender),
            **self.totals.questions(sender),
        }

    def unsealed_questions(self, sender: Sender) -> dict[str, Question]:
        """Return the first searches of a person who has just been paged, by name."""
        questions = self.questions(sender, turn=0)
        return {name: questions[name] for name in _UNSEALED_QUESTIONS}


class Fleet:
    """The pods and clocks, which write ``line_count`` lines at an even pace."""

    def __init__(self, random: FleetRandom, period_ns: range, line_count: int) -> None:
        self._random = random
        self._start_ns = period_ns.start
        self._gap_ns = len(period_ns) // line_count
        self._line_count = line_count
        self._clock_errors_ns = {
            f"node-{number}": random.randrange(-_CLOCK_ERROR_NS, _CLOCK_ERROR_NS)
            for number in range(NODES)
        }
        self._deployments = [
            {service.name: self._deploy(service) for service in SERVICES}
            for _ in range(_DEPLOYMENTS)
        ]

    def write(self, service: Service, number: int) -> tuple[Entry, Line]:
        """Let one of a service's pods write the line with this number."""
        random = self._random
        deployment = self._deployments[_DEPLOYMENTS * number // self._line_count]
        pod = random.pick(deployment[service.name])
        true_ns = self._start_ns + number * self._gap_ns + random.below(self._gap_ns)
        time_ns = true_ns + self._clock_errors_ns[pod.node]
        second, nanos = divmod(time_ns, NS_PER_S)
        line = service.write(random, pod, Moment(second_texts(second), f"{nanos // 1000:06d}"))
        return Entry(time_ns, pod, line.text), line

    def _deploy(self, service: Service) -> list[Pod]:
        replica_set = f"{service.name}-{self._suffix(9)}"
        first_node = self._random.below(NODES)
        return [
            Pod(
                name=f"{replica_set}-{self._suffix(5)}",
                service=service.name,
                namespace=service.namespace,
                node=f"node-{(first_node + number) % NODES}",
            )
            for number in range(service.pods)
        ]

    def _suffix(self, length: int) -> str:
        return "".join(self._random.choices(_NAME_CHARACTERS, k=length))
