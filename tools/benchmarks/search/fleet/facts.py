"""Notes the true answers of the fleet's searches while its lines are generated.

An answer comes either from the values that a line was written with, or from plain string operations
on its text. No code of Millstream takes part, and the lines are not kept.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from tools.benchmarks.search.entries import Entry
from tools.benchmarks.search.fleet.formats import RARE_PHRASE, TASK_TEXT, Line

SHORT_WORD = "OOM"
WHOLE_WORD = "502"
LITERAL_REGEX = r"timed out after \d{4,} ms"
CARD_NUMBER_REGEX = r"\b\d{4}[ -]\d{4}[ -]\d{4}[ -]\d{4}\b"
NAMESPACE = "money"

_WHOLE_WORD = re.compile(rf"\b{WHOLE_WORD}\b", re.ASCII)
_LITERAL_REGEX = re.compile(LITERAL_REGEX)
_CARD_NUMBER = re.compile(CARD_NUMBER_REGEX, re.ASCII)
_TRACE_ID = re.compile(r"trace_id=(\w{32})")
# No longer address contains such an address, so it is found as a word exactly where it is found as
# a substring.
_FULL_ADDRESS = re.compile(r"[\d.]+\.\d{3}")


class Trace(NamedTuple):
    """A trace, and the number of its lines."""

    trace_id: str
    lines: int


class FleetFacts:
    """Describes the lines that were generated so far."""

    def __init__(self) -> None:
        #: One trace of each chunk.
        self.traces: list[Trace] = []
        #: The address of a client that rarely appears.
        self.address = ""
        self.address_lines = 0
        self.short_word_lines = 0
        self.whole_word_lines = 0
        #: Unlike the former, this lacks the JSON lines that have the word outside their message.
        self.whole_word_messages = 0
        self.phrase_lines = 0
        self.literal_regex_messages = 0
        self.card_number_messages = 0
        self.task_lines = 0
        self.errors_by_service: Counter[str] = Counter()
        self.namespace_lines_by_pod: Counter[str] = Counter()
        self.ingress_lines_by_client: Counter[str] = Counter()
        self.ingress_failures_by_path: Counter[str] = Counter()
        #: The number of the statements of orders-db with each duration.
        self.statement_durations: Counter[float] = Counter()
        #: For each route, the number of the router's requests with each duration.
        self.route_durations: defaultdict[str, Counter[float]] = defaultdict(Counter)
        self.events_by_rare_value: Counter[str] = Counter()

    def add_chunk(self, entries: Sequence[Entry], lines: Sequence[Line]) -> None:
        """Count some thousand consecutive entries, and the lines that they were made from."""
        for entry, line in zip(entries, lines, strict=True):
            self._add_values(entry, line)
        if not self.address:
            self.address = self._rare_address()
        texts = [line.text for line in lines]
        messages = [line.message or line.text for line in lines]
        self._add_trace(texts)
        self.address_lines += sum(self.address in text for text in texts)
        self.short_word_lines += sum(SHORT_WORD in text.upper() for text in texts)
        self.whole_word_lines += _lines_with_whole_word(texts)
        self.whole_word_messages += _lines_with_whole_word(messages)
        self.phrase_lines += sum(RARE_PHRASE in text for text in texts)
        self.literal_regex_messages += sum(map(bool, map(_LITERAL_REGEX.search, messages)))
        self.card_number_messages += sum(map(bool, map(_CARD_NUMBER.search, messages)))
        self.task_lines += sum(TASK_TEXT in text for text in texts)

    def _add_values(self, entry: Entry, line: Line) -> None:
        service = entry.pod.service
        if line.is_error:
            self.errors_by_service[service] += 1
        if entry.pod.namespace == NAMESPACE:
            self.namespace_lines_by_pod[entry.pod.name] += 1
        if service == "ingress" and line.client:
            self.ingress_lines_by_client[line.client] += 1
            if line.status >= 500:
                self.ingress_failures_by_path[line.path] += 1
        elif service == "orders-db" and line.duration_ms is not None:
            self.statement_durations[line.duration_ms] += 1
        elif service == "router" and line.duration_ms is not None:
            self.route_durations[line.path][line.duration_ms] += 1
        elif service == "events" and line.rare_value:
            self.events_by_rare_value[line.rare_value] += 1

    def _rare_address(self) -> str:
        counts = self.ingress_lines_by_client
        return min(filter(_FULL_ADDRESS.fullmatch, counts), key=counts.__getitem__)

    def _add_trace(self, texts: Sequence[str]) -> None:
        """A trace lasts for some dozen lines, so one from the middle lies within the chunk."""
        middle = len(texts) // 2
        found = Counter(_TRACE_ID.findall("\n".join(texts[middle - 100 : middle + 100])))
        for trace_id, _ in found.most_common(1):
            self.traces.append(Trace(trace_id, sum(trace_id in text for text in texts)))


def _lines_with_whole_word(texts: Sequence[str]) -> int:
    return sum(WHOLE_WORD in text and bool(_WHOLE_WORD.search(text)) for text in texts)
