"""Finds the stack trace in a message of several lines."""

import re

#: Every stack trace contains one of these, like the mark of a format.
STACK_TRACE_MARKS = ("(most recent call last)", "at ", "goroutine ", ".go:")
# Python's heading, the line before a frame of Java, .NET or JavaScript, or Go's first goroutine.
_START = re.compile(
    r"^(?:(?: *+\+ Exception Group )?Traceback \(most recent call last\):"
    r"|.*+\n[ \t]++at \S"
    r"|\S++\n\t\S+\.go:\d++$"  # zap writes only frames.
    r"|(?:(?:panic|fatal error): .*+\n(?:.*+\n){0,4}?)?goroutine \d++ \[)",
    re.MULTILINE,
)


def stack_trace_in(message: str) -> str | None:
    """Return a message from the start of its stack trace, or None if it has none."""
    found = _START.search(message) if "\n" in message else None
    return message[found.start() :] if found else None
