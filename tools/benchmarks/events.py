"""``make bench NAME=events``: measures the disk use, sealing and searches of Avro orders.

Variables:

- RECORDS: the number of orders.
- REPEAT: the number of runs of each search. The median, the minimum and the maximum are printed.

One node with default settings has a topic with ``seal.enable=true``. The figures for searches are
the CPU time of the node and its workers, after a first search has started those. Each run looks for
another order, and every answer is checked.
"""

import json
import signal
import sys
from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import partial
from hashlib import md5

from pydantic import BaseModel, Field

import millstream
from millstream import Admin, NewTopic, Producer, Topic
from tests.cluster.embedded_node import EmbeddedNode
from tools.benchmarks.report import Report
from tools.benchmarks.search.nodes import folder_bytes, running_node, wait_for_sealing
from tools.benchmarks.search.timing import WrongHitsError, cpu_seconds_with_workers, seconds_of
from tools.benchmarks.search.usage import sampled_usage
from tools.figures import integer, progress

_TOPIC = "orders"
_LOOKUP_MS_MAX = 1000
_COUNTRIES = ("DE", "FR", "GB", "IT", "JP", "PL", "US")
_START = datetime(2026, 1, 1, tzinfo=UTC)


class Item(BaseModel):
    sku: str
    quantity: int


class Order(BaseModel):
    id: int
    reference: str
    placed_at: datetime
    country: str
    total: Decimal = Field(max_digits=12, decimal_places=2)
    items: list[Item]


def _reference(number: int) -> str:
    return "R-" + md5(b"%d" % number).hexdigest()[:16]


def _order(number: int) -> Order:
    return Order(
        id=number,
        reference=_reference(number),
        placed_at=_START + timedelta(milliseconds=137 * number),
        country=_COUNTRIES[number % len(_COUNTRIES)],
        total=Decimal(number * 7919 % 50_000).scaleb(-2),
        items=[Item(sku=f"sku-{number * n % 997}", quantity=n) for n in range(1, 2 + number % 3)],
    )


def _load(address: str, count: int) -> dict[str, Decimal]:
    """Send the orders, and return their totals by country."""
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic(_TOPIC, configs={"seal.enable": "true"})])
        admin.wait_for_topics([_TOPIC])
    topic = Topic(_TOPIC, Order)
    totals = dict.fromkeys(_COUNTRIES, Decimal())
    with Producer(bootstrap_servers=address) as producer:
        for order in map(_order, range(count)):
            producer.send(topic, order)
            totals[order.country] += order.total
        producer.flush()
    return totals


def _references(address: str, query: str) -> list[str]:
    hits = millstream.search(_TOPIC, query, bootstrap_servers=address)
    return [json.loads(hit.text)["reference"] for hit in hits]


def _totals(address: str) -> dict[str, Decimal]:
    groups = millstream.search_counts(
        _TOPIC, by="country", stats="sum(total)", bootstrap_servers=address
    )
    return {group.values[0]: Decimal(f"{group.stats['sum(total)']:.2f}") for group in groups}


def _cpu_ms(node: EmbeddedNode, name: str, work: Callable[[], object], expected: object) -> float:
    before_s = cpu_seconds_with_workers(node.pid)
    seconds_of(name, work, expected)
    return 1000 * (cpu_seconds_with_workers(node.pid) - before_s)


def _lookups_ms(node: EmbeddedNode, numbers: Sequence[int], *, by_id: bool) -> list[float]:
    runs_ms = []
    for number in numbers:
        query = f"id={number}" if by_id else f"reference={_reference(number)}"
        find = partial(_references, node.address, query)
        runs_ms.append(_cpu_ms(node, query, find, [_reference(number)]))
    return runs_ms


def _measure(node: EmbeddedNode, count: int, repeat: int) -> Report:
    report = Report()
    progress(f"writing {count:,} orders")
    with sampled_usage(node.pid) as usage:
        totals = _load(node.address, count)
        wait_for_sealing(node.folder / "data", node.admin_port)
    report.add("Sealing and merging, CPU per order, µs", usage.sealing_cpu_s / count * 1e6)
    report.add("Disk space per order, bytes", folder_bytes(node.folder / "data" / "log") / count)

    report.add("The first search, CPU, ms", *_lookups_ms(node, [count // 2 + 1], by_id=False))
    spread = [count * run // (repeat + 1) + 17 for run in range(1, repeat + 1)]
    for name, numbers, by_id in (
        ("a string field", spread, False),
        ("a numeric id", [number + 1 for number in spread], True),
        ("a numeric id of two digits", range(42, 42 + repeat), True),
    ):
        runs_ms = _lookups_ms(node, numbers, by_id=by_id)
        report.add(f"One order by {name}, CPU, ms", *runs_ms, at_most=_LOOKUP_MS_MAX)
    add_up = partial(_totals, node.address)
    runs_ms = [_cpu_ms(node, "the sum", add_up, totals) for _ in range(repeat)]
    report.add("The sum of all totals by country, CPU, ms", *runs_ms)
    return report


def main() -> int:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Exit normally, to stop the server.
    try:
        with running_node() as node:
            report = _measure(node, integer("RECORDS", 5_000_000), integer("REPEAT", 5))
    except WrongHitsError as error:
        print(error, file=sys.stderr)
        return 1
    report.print()
    return 0


if __name__ == "__main__":
    sys.exit(main())
