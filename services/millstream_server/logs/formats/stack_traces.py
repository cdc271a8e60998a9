"""Finds the stack trace in a message of several lines."""

import re

#: Every stack trace contains one of these, like the literal of a format.
STACK_TRACE_LITERALS = (
    "(most recent call last)",
    "at ",
    "goroutine ",
    ".go:0",
    "stack trace:",
    "[stacktrace]",
    "0:in ",
    "** (",
)
#: This key is an alias of ``exception`` only if it holds a stack trace, unlike ``stack=staging``.
STACK_KEY = "stack"
# Python's heading, the line before a frame of Java, .NET, JavaScript, PHP or Ruby, zap's first
# frame, Go's first goroutine, Rust's panic, or Elixir's exception.
_START = re.compile(
    r"^(?:(?: *+\+ Exception Group )?Traceback \(most recent call last\):"
    r"|.*+\n(?:[ \t]++at \S|(?:Stack trace:|\[stacktrace\])\r?\n#0 "
    r"|(?:\tfrom )?[^\s:]++:\d++:in [`'])"
    r"|(?:\[[^\]\n]*+\] )*+[A-Z][\w:]*+ \(.*+\n.*+\n.{1,300}?:\d++:in [`']"
    r"|thread '[^'\n]*+' (?:\(\d++\) )?panicked at "
    r"|\*\* \([\w.]++\) "
    r"|\S++\r?\n\t\S+\.go:\d++\r?$"
    r"|(?:(?:panic|fatal error): .*+\n(?:.*+\n){0,4}?)?goroutine \d++ \[)",
    re.MULTILINE,
)


def stack_trace_in(message: str) -> str | None:
    """Return a message from the start of its stack trace, or None if it has none."""
    found = _START.search(message) if "\n" in message else None
    return message[found.start() :] if found else None
