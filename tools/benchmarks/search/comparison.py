"""Chooses the lines and the stores of the parts that take them from the variables."""

import math
import tempfile
import time
from collections.abc import Mapping, Sequence
from functools import cached_property
from pathlib import Path

from tests.cluster.request_cost.versions import BenchmarkError, unpack
from tools.benchmarks.report import Report
from tools.benchmarks.search import goals
from tools.benchmarks.search.entries import NS_PER_S
from tools.benchmarks.search.file_corpus import FileCorpus
from tools.benchmarks.search.fleet.corpus import FleetCorpus
from tools.benchmarks.search.labeled_corpus import LabeledCorpus, Sender
from tools.benchmarks.search.lines import Lines, count_in
from tools.benchmarks.search.policy_cost import measure_policies
from tools.benchmarks.search.rate import measure_rate
from tools.benchmarks.search.replicas import measure_replicas
from tools.benchmarks.search.store import measure_store
from tools.benchmarks.search.stores import Rivals
from tools.benchmarks.search.victoria_logs import victoria_logs_binary
from tools.benchmarks.search.workloads import AgentOptions, AgentWorkload, JsonWorkload, Workload

_FLEET = "fleet"
_JSON = "json"
_LINES_PER_REQUEST = "200"
_DAY_S = 86_400
_RECENT_S = 300
# A period ends this long ago, so that no node's clock is ahead of the real one.
_AGE_S = 10
# A busy topic has about this much that is not sealed yet.
_UNSEALED_MEGABYTES = 6
# A search for a literal needs far more JSON lines to take a measurable time.
_UNSEALED_JSON_SHARE = 0.2


class Comparison:
    """The chosen lines and stores. Neither is prepared before a part needs it."""

    def __init__(self, variables: Mapping[str, str], megabytes: int, folder: Path) -> None:
        """Raises BenchmarkError if a variable is invalid."""
        self._corpus = variables.get("CORPUS") or _FLEET
        self._agents = _agent_options(variables)
        self._revision = variables.get("BASELINE")
        self._victoria_logs = victoria_logs_binary(variables)
        self._megabytes = megabytes
        self._folder = folder
        #: Describes the lines in the result, once they are prepared.
        self.details: dict[str, object] = {}
        if self._agents.parser_count and self._corpus != _FLEET:
            raise BenchmarkError("PARSERS needs CORPUS=fleet")
        if self._corpus == _JSON:
            if any(map(variables.get, ("SENDER", "BATCH", "TOPICS"))):
                raise BenchmarkError("SENDER, BATCH and TOPICS do not apply to CORPUS=json")
        elif self._corpus != _FLEET:
            if not Path(self._corpus).exists():
                raise BenchmarkError(f"CORPUS: {self._corpus} is not fleet, json or a path")
            if self._agents.sender is Sender.SHIP:
                raise BenchmarkError(
                    "SENDER=ship needs CORPUS=fleet, because the true answers for other files "
                    "depend on how ship joins their lines and reads their times"
                )

    @property
    def is_pushed(self) -> bool:
        """True if the lines are sent in HTTP requests."""
        return self._corpus != _JSON and self._agents.sender is not Sender.SHIP

    def measure_store(self, repeat: int, report: Report) -> None:
        """Run the part ``store``, and add its goals. Raises BenchmarkError and WrongHitsError."""
        rivals = self._rivals
        day = self._day
        measure_store(day, self._recent(), rivals, repeat, report)
        goals.add_memory_goals(report)
        if isinstance(day, JsonWorkload):
            goals.add_json_goals(day, report)
        elif rivals.victoria_logs:
            goals.add_peer_goals(self._agents.sender, report)
        if rivals.baseline:
            goals.add_baseline_goals(rivals.baseline.name, report)

    def measure_rate(self, report: Report) -> None:
        """Run the part ``rate``, which needs ``is_pushed``. Raises BenchmarkError."""
        versions = self._rivals.versions
        assert isinstance(self._day, AgentWorkload)
        measure_rate(self._day, versions, report)

    def measure_policies(self, repeat: int, report: Report) -> None:
        """Run the part ``policies``. Raises BenchmarkError."""
        measure_policies(self._day, repeat, report)

    def measure_replicas(self, report: Report) -> None:
        """Run the part ``replicas``. Raises BenchmarkError."""
        measure_replicas(self._day, report)

    @cached_property
    def _rivals(self) -> Rivals:
        baseline = unpack(self._revision, self._folder) if self._revision else None
        return Rivals(baseline, self._victoria_logs)

    @cached_property
    def _day(self) -> Workload:
        day: Workload
        if self._corpus == _JSON:
            day = self._json_workload(self._megabytes)
        else:
            day = self._agent_workload(_DAY_S)
            self.details.update(self._agents._asdict())
        megabytes = round(day.size_bytes / 1e6)
        self.details.update(corpus=self._corpus, megabytes=megabytes, lines=day.line_count)
        return day

    def _recent(self) -> Workload:
        if self._corpus == _JSON:
            return self._json_workload(_UNSEALED_JSON_SHARE * self._megabytes)
        return self._agent_workload(_RECENT_S, _UNSEALED_MEGABYTES)

    def _json_workload(self, megabytes: float) -> JsonWorkload:
        return JsonWorkload(Lines(count_in(megabytes)), self._new_folder())

    def _agent_workload(self, span_s: int, megabytes_max: float = math.inf) -> AgentWorkload:
        end_ns = time.time_ns() - _AGE_S * NS_PER_S
        period_ns = range(end_ns - span_s * NS_PER_S, end_ns)
        corpus: LabeledCorpus
        if self._corpus == _FLEET:
            corpus = FleetCorpus(min(self._megabytes, megabytes_max), period_ns)
        else:
            corpus = FileCorpus(Path(self._corpus), period_ns, megabytes_max)
        return AgentWorkload(corpus, self._agents, self._new_folder())

    def _new_folder(self) -> Path:
        return Path(tempfile.mkdtemp(dir=self._folder))


def _agent_options(variables: Mapping[str, str]) -> AgentOptions:
    batch = variables.get("BATCH") or _LINES_PER_REQUEST
    if not batch.isdecimal() or int(batch) < 1:
        raise BenchmarkError(f"BATCH: {batch} is not a positive number")
    parsers = variables.get("PARSERS") or "0"
    if not parsers.isdecimal():
        raise BenchmarkError(f"PARSERS: {parsers} is not a number")
    return AgentOptions(
        sender=Sender(_choice(variables, "SENDER", list(Sender))),
        lines_per_request=int(batch),
        has_topic_per_service=_choice(variables, "TOPICS", ("one", "service")) == "service",
        parser_count=int(parsers),
    )


def _choice(variables: Mapping[str, str], name: str, known: Sequence[str]) -> str:
    """Return a variable's value. The default is the first known one."""
    value = variables.get(name) or known[0]
    if value not in known:
        raise BenchmarkError(f"{name}: unknown {value}; known: {', '.join(known)}")
    return value
