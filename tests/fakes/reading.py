"""Waiting for a blocking consumer in tests with a real cluster."""

from tests.waiting import wait_until


def read(consumer, count):
    """The next ``count`` values, as text."""
    values = []

    def complete():
        values.extend(one.value.decode() for one in consumer.consume(count - len(values), 0.1))
        return len(values) == count

    wait_until(complete)
    return values
