"""Waiting for a blocking consumer in tests with a real cluster."""

import time

_LIMIT_S = 60


def until(condition):
    """Call ``condition`` until it is true. Fails after a minute."""
    deadline_s = time.monotonic() + _LIMIT_S
    while not condition():
        assert time.monotonic() < deadline_s, "the condition never became true"
        time.sleep(0.02)


def read(consumer, count):
    """The next ``count`` values, as text."""
    values = []

    def complete():
        values.extend(one.value.decode() for one in consumer.consume(count - len(values), 0.1))
        return len(values) == count

    until(complete)
    return values
