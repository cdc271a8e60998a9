"""Counts the Python calls that three brokers execute for a request with one record."""

from collections import Counter

from tests.cluster.request_cost.counted_brokers import (
    TOPIC,
    CountedBrokers,
    calls_in_sequence,
    counted_brokers,
)
from tests.cluster.request_cost.single_records import run, single_records
from tests.cluster.request_cost.versions import (
    Version,
)
from tools.benchmarks.small.comparison import Comparison

_RATE = 100
_WARM_S = 1
TITLES = {
    "calls": f"Python calls per request in three brokers, at {_RATE} records/s",
    "calls_in_sequence": "the same, one request after another, without background work",
}


def listing(calls: Counter[tuple[str, str]], records: int, lines: int) -> str:
    """List the files and the functions with the most calls per record."""
    files: Counter[str] = Counter()
    for (file, _), number in calls.items():
        files[file] += number
    functions = [(f"{file}: {name}", number) for (file, name), number in calls.most_common(lines)]
    return "\n\n".join(
        "\n".join(f"{number / records:7.1f}  {name}" for name, number in group)
        for group in (files.most_common(lines), functions)
    )


def measure(comparison: Comparison) -> None:
    """Count once per version, because the counts hardly vary."""
    for version in comparison.versions:
        with counted_brokers(version) as brokers:
            run(_count(comparison, version, brokers))


async def _count(comparison: Comparison, version: Version, brokers: CountedBrokers) -> None:
    async with single_records(brokers.servers, TOPIC) as records:
        await records.send_paced(_RATE, _WARM_S)
        async with brokers.counting():
            sent = len(await records.send_paced(_RATE, comparison.seconds))
        calls = brokers.by_function()
        in_sequence = await calls_in_sequence(brokers, records)
    comparison.add(version.name, {"calls": calls.total() / sent, "calls_in_sequence": in_sequence})
    if comparison.functions:
        listed = listing(calls, sent, comparison.functions)
        comparison.notes.append(f"Calls per request in {version.name}:\n\n{listed}")
