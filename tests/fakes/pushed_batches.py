"""Stored batches of lines that were pushed with labels. Golden files have these records."""

from hashlib import sha256

from tests.fakes.sealed_files import Batches


def trace_id(number):
    return sha256(b"%d" % number).hexdigest()[:32]


def pushed_headers(number):
    pod = b"shop-%d" % (number // 7 % 5)
    nanos = number * 7919 % 10 ** (number % 7)
    return [("app", b"shop"), ("pod", pod), ("__stream__", b"2,0,%d" % nanos)]


def pushed_batches(line_count=1200):
    """Return batches of 100 lines, each of which has its own trace id."""
    batches = Batches()
    for start in range(0, line_count, 100):
        numbers = range(start, start + 100)
        lines = [
            f"level=info status={200 + number % 3} trace={trace_id(number)}".encode()
            for number in numbers
        ]
        batches.add(lines, headers=list(map(pushed_headers, numbers)))
    return batches
