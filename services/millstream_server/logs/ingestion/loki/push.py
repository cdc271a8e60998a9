"""The decoded form of a push, and its limits. This module does no I/O."""

import json
from collections.abc import Callable, Iterable, Sequence
from itertools import chain
from operator import itemgetter

from msgspec import Struct

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.formats.times import SENT_TIMES_NS
from millstream_server.logs.ingestion.loki.headers import Pairs
from millstream_server.logs.ingestion.loki.labels import StreamLabels

#: The limit of the streams, entries, labels and metadata pairs of a push, counted together.
PARTS_MAX = 1_000_000
#: The limit of a stream's labels, and of an entry's metadata pairs. Further pairs become one JSON
#: object, which is the value of ``OVERFLOW``.
PAIRS_MAX = 256
OVERFLOW = "_overflow"
# The memory that a decoded part needs in addition to its text.
_PART_BYTES = 150
# Every record repeats its labels, so a small push could otherwise fill a disk.
_REPEATED_BYTES_MAX = 256 * 1024 * 1024
# The event loop decodes a push with at most this many parts, which takes a few milliseconds. A part
# that is not decoded in bulk counts as several.
_ON_LOOP_PARTS_MAX = 4096
_SINGLE_PART_WEIGHT = 8
# An agent repeats the labels of its streams in every push.
_CACHED_STREAMS_MAX = 4096
_CACHED_LABELS_MAX = 32
_CACHED_TEXT_BYTES_MAX = 1024

#: Returns the labels that a text in one format states. Raises ValueError.
LabelParser = Callable[["LokiPush", bytes], Pairs]
_cached_labels: dict[tuple[LabelParser, bytes], StreamLabels] = {}


class TooSlowForEventLoopError(Exception):
    """The push must be decoded on a thread."""


class PushRequest(Struct, gc=False):
    """The fields of a `PushStreamsRequest`. A message would copy the body twice."""

    body: bytes
    topic: str
    is_json: bool
    content_encoding: str
    #: True if the body is an OTLP export. Only an HTTP route can set this.
    is_otlp: bool = False


class PushEntry(Struct, gc=False):
    """One pushed line."""

    time_ns: int
    line: bytes
    metadata: Pairs = ()


class EntryColumns(Struct, gc=False):
    """Consecutive entries of a stream, as columns with one item per entry."""

    times_ns: list[int] = []
    lines: list[bytes] = []
    metadata: list[Pairs] = []

    def __len__(self) -> int:
        return len(self.lines)

    def __getitem__(self, part: slice) -> "EntryColumns":
        return EntryColumns(self.times_ns[part], self.lines[part], self.metadata[part])

    def entries(self) -> Iterable[PushEntry]:
        """Return the entries one by one."""
        return map(PushEntry, self.times_ns, self.lines, self.metadata)

    def append(self, entry: PushEntry) -> None:
        """Add one entry."""
        self.times_ns.append(entry.time_ns)
        self.lines.append(entry.line)
        self.metadata.append(entry.metadata)

    def extend(self, later: "EntryColumns") -> None:
        """Add many entries."""
        self.times_ns += later.times_ns
        self.lines += later.lines
        self.metadata += later.metadata


class PushStream(Struct, gc=False):
    """Entries that have the same labels."""

    labels: StreamLabels
    columns: EntryColumns


class LokiPush(Struct):
    """The valid entries of a request. Its methods raise ServiceError beyond a limit."""

    #: The size of the decompressed body.
    body_bytes: int
    #: If True, the methods also raise TooSlowForEventLoopError.
    is_on_loop: bool = False
    streams: list[PushStream] = []
    #: The number of invalid entries, and the reason for the first.
    rejected: int = 0
    first_problem: str = ""
    #: The warnings about an OTLP export, and the one about its first unknown field.
    warnings: set[str] = set()
    unknown_field: str = ""
    #: The number of entries that have the time of their arrival. Only OTLP allows this.
    lines_without_time: int = 0
    #: Identifies a body whose compression may differ in a retry. It is empty for other bodies.
    digest: bytes = b""
    _parts: int = 0
    _weighted_parts: int = 0
    _repeated_bytes: int = 0

    @property
    def memory_bytes(self) -> int:
        """An estimate of the memory that the streams need."""
        return self.body_bytes + self._parts * _PART_BYTES

    def count_part(self) -> None:
        """Count a part of the request, whether it is valid or not."""
        self.expect_work(_SINGLE_PART_WEIGHT)
        self.count_parts(1)

    def count_parts(self, count: int) -> None:
        """Count parts that were decoded in bulk."""
        self._parts += count
        if self._parts > PARTS_MAX:
            raise too_large(f"{PARTS_MAX:,} streams, entries, labels and metadata pairs")

    def expect_work(self, parts: int) -> None:
        """Announce work that takes as long as decoding this many parts in bulk."""
        self._weighted_parts += parts
        if self.is_on_loop and self._weighted_parts > _ON_LOOP_PARTS_MAX:
            raise TooSlowForEventLoopError

    def pairs(self, pairs: Iterable[tuple[bytes, bytes]]) -> Pairs:
        """Return labels or metadata."""
        result = []
        for name, value in pairs:
            self.count_part()
            result.append((name.decode(errors="replace") or "_", value.decode(errors="replace")))
        return tuple(result) if len(result) <= PAIRS_MAX else with_overflow(result)

    def count_repeated(self, size_bytes: int) -> None:
        """Count text that the request has once, and that several records repeat."""
        self._repeated_bytes += size_bytes
        if self._repeated_bytes > _REPEATED_BYTES_MAX:
            raise too_large(f"{_REPEATED_BYTES_MAX >> 20} MiB of labels, counted once per line")

    def add(self, parse: LabelParser, label_text: bytes, columns: EntryColumns) -> None:
        """Add a stream unless it is empty, or reject its entries if its labels are invalid."""
        try:
            labels = self._labels(parse, label_text)
        except ValueError as problem:
            self.reject(len(columns), problem)
            return
        self.count_repeated(len(columns.lines) * labels.length)
        if columns.lines:
            self.streams.append(PushStream(labels, columns))

    def _labels(self, parse: LabelParser, text: bytes) -> StreamLabels:
        labels = _cached_labels.get((parse, text))
        if labels is not None:
            self.count_parts(len(labels.pairs))
            return labels
        self.expect_work(len(text))
        labels = StreamLabels.of(parse(self, text))
        if len(text) <= _CACHED_TEXT_BYTES_MAX and len(labels.pairs) <= _CACHED_LABELS_MAX:
            if len(_cached_labels) >= _CACHED_STREAMS_MAX:
                _cached_labels.clear()
            _cached_labels[parse, text] = labels
        return labels

    def reject(self, count: int, problem: ValueError) -> None:
        """Count invalid entries."""
        self.rejected += count
        if count and not self.first_problem:
            self.first_problem = str(problem)


def with_overflow(pairs: Sequence[tuple[str, str]]) -> Pairs:
    """Replace the pairs after the first ``PAIRS_MAX`` with one JSON object."""
    # Unlike `dumps`, `iterencode` does not hold the GIL for the whole object.
    parts = json.JSONEncoder(ensure_ascii=False).iterencode(dict(pairs[PAIRS_MAX:]))
    return (*pairs[:PAIRS_MAX], (OVERFLOW, "".join(parts)))


def too_large(limit: str) -> ServiceError:
    """Return the error for a push that exceeds a limit."""
    message = f"the push exceeds {limit}, and nothing was stored: send smaller batches"
    return ServiceError(Reason.REQUEST_TOO_LARGE, message)


def checked_time(time_ns: int) -> int:
    """Return the time of an entry. Raises ValueError if it is implausible."""
    if time_ns not in SENT_TIMES_NS:
        digits = len(str(abs(time_ns)))
        raise ValueError(f"a time of {digits} digits is out of range: send nanoseconds since 1970")
    return time_ns


def need_no_correction(times_ns: Sequence[int], metadata: Sequence[Pairs]) -> bool:
    """Return True if ``checked_time`` accepts every time, and ``LokiPush.pairs`` would change no
    entry's metadata. There must be at least one entry."""
    if min(times_ns) < SENT_TIMES_NS.start or max(times_ns) >= SENT_TIMES_NS.stop:
        return False
    if not any(metadata):
        return True
    names = map(itemgetter(0), chain.from_iterable(metadata))
    return max(map(len, metadata)) <= PAIRS_MAX and all(names)
