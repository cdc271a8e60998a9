"""Turns existing log files into a corpus, and finds searches whose true answers are certain.

Each file becomes a pod, each of its lines an entry, and the entries get evenly spaced times. The
answers come from plain string operations. Millstream finds parts of words in any letter case but
skips the names of JSON fields, whereas VictoriaLogs finds whole words. So a term is used only if
none of that matters for it: ``Exception`` is rejected if a line has ``IOException``.
"""

import heapq
import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from pathlib import Path

from tests.cluster.request_cost.versions import BenchmarkError
from tools.benchmarks.search.entries import NODES, Entry, Pod
from tools.benchmarks.search.labeled_corpus import EntryTotals, Sender
from tools.benchmarks.search.questions import (
    BARE_REGEX,
    HISTOGRAM,
    NEWEST,
    PATTERNS,
    TRACE_ID,
    Question,
)
from tools.benchmarks.search.results import GroupCounts, Hits, PatternLines, Result, TotalCount
from tools.figures import progress

# The namespace of a pod says whether its file has any JSON lines.
_JSON = "json"
_TEXT = "text"
_ID = re.compile(r"\b(?=\d*[a-f])[0-9a-f]{16,32}\b")
_WORD = re.compile(r"\b[A-Za-z]{6,20}\b")
_PHRASE = re.compile(r"\b[A-Za-z]{3,20} [A-Za-z]{3,20} [A-Za-z]{3,20}\b")
_ADDRESS_REGEX = r"\d{1,3}[.:]\d{1,3}[.:]\d{1,3}[.:]\d{1,3}"
_NOT_IN_NAMES = re.compile(r"[^a-z0-9]+")
_SAMPLED_LINES = 5000
_CANDIDATES_MAX = 50


class FileCorpus:
    """The lines of a file, or of all ``.log`` files below a folder. They are held in memory."""

    def __init__(self, path: Path, period_ns: range, megabytes_max: float) -> None:
        """If the files are too large, take an equal share from the start of each. Raises
        BenchmarkError if there are no lines."""
        paths = log_files(path)
        size_bytes = sum(each.stat().st_size for each in paths)
        share = min(1, megabytes_max * 1e6 / max(1, size_bytes))
        streams = [_stream(each, number, share, period_ns) for number, each in enumerate(paths)]
        self.period_ns = period_ns
        self._entries = list(heapq.merge(*streams))
        if not self._entries:
            raise BenchmarkError(f"CORPUS: {path} has no .log files with lines")
        self.totals = EntryTotals()
        self.totals.add(self._entries)
        self._term_questions = _term_questions(self._entries)
        self._lines_by_pod = Counter((entry.pod.name,) for entry in self._entries)
        # The message of a JSON line is only one of its values, so those files are left out.
        texts = (entry.text for entry in self._entries if entry.pod.namespace == _TEXT)
        self._address_lines = sum(map(bool, map(re.compile(_ADDRESS_REGEX, re.A).search, texts)))

    def __iter__(self) -> Iterator[Entry]:
        return iter(self._entries)

    def questions(self, sender: Sender, turn: int) -> dict[str, Question]:
        """Return the searches by name."""
        namespace = sender.label("namespace")
        pod = sender.label("pod")
        questions = {
            **self._term_questions,
            BARE_REGEX: Question(
                f'headers.{namespace}={_TEXT} message~"{_ADDRESS_REGEX}"',
                f'{{{namespace}="{_TEXT}"}} ~{json.dumps(_ADDRESS_REGEX)}',
                TotalCount(),
                self._address_lines,
            ),
            PATTERNS: Question("", "*", PatternLines(), self.totals.line_count, logsql_answer=1),
            "all lines, counted by pod": Question(
                "",
                f"* | copy {pod} as headers.{pod}",
                GroupCounts((f"headers.{pod}",)),
                self._lines_by_pod,
            ),
        }
        return questions | self.totals.questions(sender)

    def unsealed_questions(self, sender: Sender) -> dict[str, Question]:
        """Return the searches that are also run on unsealed lines, by name."""
        questions = self.questions(sender, turn=0)
        names = (TRACE_ID, BARE_REGEX, HISTOGRAM, NEWEST)
        return {name: questions[name] for name in names if name in questions}


def log_files(path: Path) -> list[Path]:
    """Return a file, or the ``.log`` files below a folder."""
    return [path] if path.is_file() else sorted(path.rglob("*.log"))


def pod_and_lines(path: Path, number: int, share: float = 1) -> tuple[Pod, list[str]]:
    """Return a pod for the file with this number, and a share of its lines."""
    with path.open("rb") as file:
        content = file.read(round(share * path.stat().st_size)) + file.readline()
    texts = [line.decode(errors="replace") for line in content.splitlines() if line.strip()]
    service = _NOT_IN_NAMES.sub("-", path.stem.lower())
    has_json = any(text.lstrip().startswith("{") for text in texts)
    pod = Pod(
        name=f"{service}-{number}",
        service=service,
        namespace=_JSON if has_json else _TEXT,
        node=f"node-{number % NODES}",
    )
    return pod, texts


def _stream(path: Path, number: int, share: float, period_ns: range) -> list[Entry]:
    pod, texts = pod_and_lines(path, number, share)
    return [
        Entry(period_ns.start + len(period_ns) * index // len(texts), pod, text)
        for index, text in enumerate(texts)
    ]


def _term_questions(entries: Sequence[Entry]) -> dict[str, Question]:
    texts = [entry.text for entry in entries]
    counter = _TermCounter(texts, {entry.pod for entry in entries})
    sample = "\n".join(texts[:: max(1, len(texts) // _SAMPLED_LINES)])
    words = _by_frequency(_WORD, sample)
    searches: list[tuple[str, Iterable[str], Result]] = [
        (TRACE_ID, reversed(_by_frequency(_ID, sample)), Hits()),
        ("a rare word", reversed(words), Hits()),
        ("a rare phrase", reversed(_by_frequency(_PHRASE, sample)), Hits()),
        ("a frequent word, counted", words, TotalCount()),
    ]
    questions = {}
    for name, candidates, result in searches:
        for term in islice(candidates, _CANDIDATES_MAX):
            if count := counter.certain_count(term):
                progress(f"{name}: {term!r} is in {count:,} of {len(texts):,} lines")
                questions[name] = Question(f'"{term}"', f'*:"{term}"', result, count)
                break
        else:
            progress(f"{name}: left out, because the files have no suitable term")
    return questions


def _by_frequency(pattern: re.Pattern[str], sample: str) -> list[str]:
    """Return the matches, the most frequent first."""
    return [term for term, _ in Counter(pattern.findall(sample)).most_common()]


class _TermCounter:
    """Counts the lines that contain a term."""

    def __init__(self, texts: Sequence[str], pods: Iterable[Pod]) -> None:
        self._texts = texts
        self._folded_texts = [text.casefold() for text in texts]
        self._labels = " ".join(str(pod.loki_labels()) for pod in pods)

    def certain_count(self, term: str) -> int | None:
        """Return None if the two stores might rightly differ."""
        folded = term.casefold()
        if folded in self._labels:
            return None
        # A backslash may begin an escape, and a quote followed by a colon ends the name of a field.
        whole_value_word = re.compile(rf'(?<![\w\\]){term}(?!\w)(?![\w.@/ -]*\\*"\s*:)')
        count = 0
        for text, folded_text in zip(self._texts, self._folded_texts, strict=True):
            if folded in folded_text:
                if not whole_value_word.search(text):
                    return None
                count += 1
        return count
