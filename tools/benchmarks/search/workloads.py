"""Prepares a corpus for sending, so that every log store receives the same lines."""

import subprocess
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple, Protocol, TextIO

from millstream import Parser
from tests.cluster.request_cost.versions import BenchmarkError, Version
from tools.benchmarks.search.entries import Entry, Pod, agent_batches
from tools.benchmarks.search.fleet.parsers import fleet_parsers
from tools.benchmarks.search.labeled_corpus import LabeledCorpus, Sender
from tools.benchmarks.search.lines import Lines
from tools.benchmarks.search.loading import copied_to, send
from tools.benchmarks.search.pushes import (
    LOKI_PATH,
    PEER_LOKI_PATH,
    TENANT,
    Push,
    PushFile,
    loki_push,
    otlp_export,
    post_all,
)
from tools.benchmarks.search.questions import (
    Question,
    questions_about,
    scanning_questions_about,
    unsealed_questions_about,
)
from tools.benchmarks.search.victoria_logs import VictoriaLogs
from tools.figures import progress

_TOPIC = "logs"
_PATHS = {Sender.LOKI: LOKI_PATH, Sender.OTLP: "/v1/logs"}
_JSON_LINES_PATH = (
    "/insert/jsonline?_time_field=time&_msg_field=message&_stream_fields=service,host"
)
_JSON_LINES_REQUEST_BYTES = 16 << 20


class Workload(Protocol):
    """Lines that are ready to be sent, and the searches for them."""

    line_count: int
    #: The size as a plain file.
    size_bytes: int
    #: The number of HTTP requests, if Millstream receives the lines in that way.
    request_count: int | None
    topics: list[str]
    #: The settings of a node that stores the lines in these topics.
    settings: Mapping[str, str]
    #: The parsers that this checkout has before it receives the lines.
    parsers: Sequence[Parser]

    def send_to_millstream(self, version: Version, address: str) -> None:
        """Send the lines to a node. Raises BenchmarkError."""

    def send_to_victoria_logs(self, server: VictoriaLogs) -> None:
        """Send the lines to VictoriaLogs. Raises BenchmarkError."""

    def questions(self, turn: int) -> dict[str, Question]:
        """Return the searches of sealed lines, by name."""

    def unsealed_questions(self) -> dict[str, Question]:
        """Return the searches of unsealed lines, by name."""


class JsonWorkload:
    """Uniform JSON lines, which a producer sends in large batches."""

    def __init__(self, lines: Lines, folder: Path) -> None:
        progress(f"generating {lines.count:,} lines")
        self.lines = lines
        self.plain = folder / "plain.log"
        self.line_count = sum(1 for _ in copied_to(self.plain, lines))
        self.size_bytes = lines.facts.size_bytes
        self.request_count: int | None = None
        self.topics = [_TOPIC]
        self.settings: Mapping[str, str] = {}
        self.parsers: Sequence[Parser] = ()

    def send_to_millstream(self, version: Version, address: str) -> None:
        send(address, _TOPIC, self.lines)

    def send_to_victoria_logs(self, server: VictoriaLogs) -> None:
        post_all(server.address, _JSON_LINES_PATH, self._pushes())

    def questions(self, turn: int) -> dict[str, Question]:
        return questions_about(self.lines.facts, turn) | scanning_questions_about(self.lines.facts)

    def unsealed_questions(self) -> dict[str, Question]:
        return unsealed_questions_about(self.lines.facts)

    def _pushes(self) -> Iterator[Push]:
        with self.plain.open("rb") as file:
            while body := file.read(_JSON_LINES_REQUEST_BYTES) + file.readline():
                yield Push({"Content-Type": "application/stream+json"}, body)


class AgentOptions(NamedTuple):
    """How the agents send their lines."""

    sender: Sender
    lines_per_request: int
    has_topic_per_service: bool
    parser_count: int = 0

    def topic_of(self, pod: Pod) -> str:
        """Return the topic for a pod's lines."""
        return f"{_TOPIC}.{pod.service}" if self.has_topic_per_service else _TOPIC

    def encoded(self, batch: Sequence[Entry]) -> Push:
        """Return the request for some lines of one topic."""
        push = otlp_export(batch) if self.sender is Sender.OTLP else loki_push(batch)
        if self.has_topic_per_service and self.sender is Sender.LOKI:
            return push._replace(headers={**push.headers, TENANT: batch[0].pod.service})
        return push


class AgentWorkload:
    """Lines with labels, which agents send. In place of ``ship``, VictoriaLogs gets Loki pushes."""

    def __init__(self, corpus: LabeledCorpus, options: AgentOptions, folder: Path) -> None:
        progress("encoding the lines")
        self._corpus = corpus
        self._options = options
        self._folder = folder
        self._topics_by_service: dict[str, str] = {}
        is_shipped = options.sender is Sender.SHIP
        entries = self._copied_to_files(corpus) if is_shipped else corpus
        self.pushes = PushFile(folder / "pushes", self._encoded(entries))
        self.line_count = corpus.totals.line_count
        self.size_bytes = corpus.totals.size_bytes
        self.request_count = None if is_shipped else self.pushes.count
        self.topics = sorted(set(self._topics_by_service.values()))
        otlp_topic = f"{_TOPIC}.{{service.name}}" if options.has_topic_per_service else _TOPIC
        self.settings: Mapping[str, str] = {"otlp.logs.topic": otlp_topic}
        self.parsers: Sequence[Parser] = fleet_parsers(options.parser_count)

    def send_to_millstream(self, version: Version, address: str) -> None:
        if self._options.sender is Sender.SHIP:
            self._ship(version, address)
        else:
            self.post(address, self.pushes)

    def post(self, address: str, pushes: Iterable[Push]) -> None:
        """Post some of ``pushes`` to a node. Raises BenchmarkError."""
        post_all(address, _PATHS[self._options.sender], pushes)

    def send_to_victoria_logs(self, server: VictoriaLogs) -> None:
        if self._options.sender is Sender.OTLP:
            path = "/insert/opentelemetry/v1/logs"
        else:
            path = PEER_LOKI_PATH
        post_all(server.address, path, map(Push.without_tenant, self.pushes))

    def questions(self, turn: int) -> dict[str, Question]:
        return self._corpus.questions(self._options.sender, turn)

    def unsealed_questions(self) -> dict[str, Question]:
        return self._corpus.unsealed_questions(self._options.sender)

    def _encoded(self, entries: Iterable[Entry]) -> Iterator[Push]:
        options = self._options
        period_ns = self._corpus.period_ns
        for batch in agent_batches(entries, period_ns, options.lines_per_request, options.topic_of):
            pods = {entry.pod for entry in batch}
            self._topics_by_service.update((pod.service, options.topic_of(pod)) for pod in pods)
            yield options.encoded(batch)

    def _copied_to_files(self, entries: Iterable[Entry]) -> Iterator[Entry]:
        """Yield the entries, and also write a file for each pod, in a folder for its service."""
        files: dict[Pod, TextIO] = {}
        with ExitStack() as stack:
            for entry in entries:
                if entry.pod not in files:
                    path = self._folder / "pods" / entry.pod.service / f"{entry.pod.name}.log"
                    path.parent.mkdir(parents=True, exist_ok=True)
                    files[entry.pod] = stack.enter_context(path.open("w", encoding="utf-8"))
                files[entry.pod].write(entry.text + "\n")
                yield entry

    def _ship(self, version: Version, address: str) -> None:
        state = self._folder / f"ship-state-{address}"
        for service, topic in self._topics_by_service.items():
            command = version.command(
                *("ship", str(self._folder / "pods" / service), "--service", service),
                *("--topic", topic, "--timezone", "UTC", "--state-dir", str(state), "-b", address),
            )
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            if done.returncode:
                raise BenchmarkError(f"millstream ship failed: {done.stderr}")
