"""Opens the lines of syslog files and the journal, so that a stack trace can be joined.

These sources put an *envelope* around every line of a process, including each frame of a trace::

    Jan  5 10:20:30 web cart[7]: shop.NoStockException: tea
    Jan  5 10:20:30 web cart[7]: #011at shop.Cart.pay(Cart.java:3)

The joined entry keeps the first envelope, and has both messages inside it.
"""

import json
import re
from collections.abc import Iterator, Sequence
from itertools import compress, repeat
from operator import contains, or_
from typing import NamedTuple

from millstream_server.logs.entries.joining import KEY_HEADING, PYTHON_HEADING
from millstream_server.logs.fields.parsing.layers import recognize

# A joined entry keeps only its first envelope, so lines that differ in these are not joined.
_SENDER_FIELDS = {
    "journald": ("_HOSTNAME", "_SYSTEMD_UNIT", "SYSLOG_IDENTIFIER", "_PID", "PRIORITY"),
    "rfc3164": ("host", "service", "pid", "priority"),
    "rfc5424": ("host", "service", "pid", "priority"),
}
_MESSAGE = re.compile(r'"MESSAGE" ?: ?"(?:[^"\\]++|\\.)*+(?=")')
# A line of syslog begins with a priority, a month, or a time before a host and a program.
_SYSLOG_START = re.compile(r"\n\ufeff?(?:<\d|[A-Z][a-z]{2}  ?\d|[\d-]{10}T\S++ \S++ ++\S++(?<=:))")
# rsyslog writes a tab as #011.
_TAB = "#011"
_FRAME = re.compile(r"at (?:(?<=  at )|(?<=\tat )|(?<=\\tat )|(?<=#011at )|(?<=panicked at ))")
# The other lines that ``is_trace_line`` accepts contain one of these.
_TRACE_LITERALS = (
    PYTHON_HEADING,
    KEY_HEADING,
    "panic: ",
    "goroutine ",
    "rb:",
    "** (",
    "Stack trace:",
    "[stacktrace]",
)


class LineEnvelope(NamedTuple):
    """A line that carries one line of a process's output."""

    text: str
    sender: tuple[str, ...]
    message: str
    # The index in ``text`` at which the message ends.
    end: int

    def extended(self, lines: list[str]) -> str:
        """Return the text, with more lines in its message."""
        more = "".join(f"\n{line}" for line in lines)
        if self.end < len(self.text):
            more = json.dumps(more, ensure_ascii=False)[1:-1]
        return self.text[: self.end] + more + self.text[self.end :]


def may_have_trace(text: str) -> bool:
    """Return False if no envelope in a text begins a stack trace. This is the fast path."""
    may_have_envelope = bool(_SYSLOG_START.search(f"\n{text}")) or '"MESSAGE"' in text
    return may_have_envelope and any(each_may_have_trace([text]))


def each_may_have_trace(texts: Sequence[str]) -> Iterator[bool]:
    """Like ``may_have_trace`` for each text, with loops that run in C."""
    signs: Iterator[bool] = map(bool, map(_FRAME.search, texts))
    for literal in filter("\n".join(texts).__contains__, _TRACE_LITERALS):
        signs = map(or_, signs, map(contains, texts, repeat(literal)))
    return signs


def has_enveloped_trace(text: str) -> bool:
    """Return False if no line of a text begins a stack trace within an envelope."""
    if not may_have_trace(text):
        return False
    lines = text.split("\n")
    candidates = compress(lines, each_may_have_trace(lines))
    return any(envelope_of(line.strip("\ufeff\r")) for line in candidates if line[:4] != "\tat ")


def envelope_of(text: str) -> LineEnvelope | None:
    """Return a line's envelope, or None if it has none."""
    layer = recognize(text)
    if layer is None or layer.inner is None or layer.format.name not in _SENDER_FIELDS:
        return None
    sender = tuple(str(layer.fields.get(name)) for name in _SENDER_FIELDS[layer.format.name])
    if layer.format.name == "journald":
        found = _MESSAGE.search(text)
        return LineEnvelope(text, sender, layer.inner, found.end()) if found else None
    message = layer.inner.replace(_TAB, "\t", 1) if layer.inner.startswith(_TAB) else layer.inner
    return LineEnvelope(text, sender, message, len(text))
