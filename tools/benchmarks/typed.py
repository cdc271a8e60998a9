"""``make bench NAME=typed``: compares the CPU time of typed events with that of confluent-kafka.

Variables:

- RECORDS: the number of orders in each run.
- TABLE_RECORDS: the number of orders that are read into pandas.
- REPEAT: the number of runs. The median, the minimum and the maximum are printed.

Both clients send and receive the same Pydantic model with the same Avro schema, one record per
call, and use the same broker and registry. confluent-kafka uses its own Avro serializers with
``to_dict`` and ``from_dict``. The figures are the CPU time of all threads of the client's process.
They omit connecting and the first record, except for Millstream's consumer.

For pandas, ``read_table`` is compared with a list of confluent-kafka's dictionaries, without the
model. Both figures include connecting.
"""

import gc
import signal
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from decimal import Decimal
from itertools import islice
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from uuid import UUID

import confluent_kafka
import pandas
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from pydantic import BaseModel, Field

from millstream import Consumer, Producer, Topic, read_table
from tests.cluster.embedded_node import EmbeddedNode
from tools.benchmarks.report import Report
from tools.figures import integer


class Item(BaseModel):
    sku: str
    quantity: int
    price: Decimal = Field(max_digits=12, decimal_places=2)


class Order(BaseModel):
    id: int
    customer: UUID
    placed_at: datetime
    items: list[Item]
    note: str | None = None


def _order(number: int) -> Order:
    items = [Item(sku=f"sku-{number % 97}-{n}", quantity=n, price=Decimal("19.90")) for n in (1, 2)]
    return Order(id=number, customer=UUID(int=number), placed_at=datetime.now(UTC), items=items)


def _produce(node: EmbeddedNode, name: str, orders: list[Order]) -> float:
    topic = Topic(name, Order, key="id")
    with Producer(bootstrap_servers=node.address) as producer:
        producer.send_and_wait(topic, orders[0])
        start_s = time.process_time()
        for order in islice(orders, 1, None):
            producer.send(topic, order)
        producer.flush()
        return time.process_time() - start_s


def _consume(node: EmbeddedNode, name: str, orders: list[Order]) -> float:
    topic, servers = Topic(name, Order), node.address
    with Consumer(
        topic, bootstrap_servers=servers, group_id=name, auto_offset_reset="earliest"
    ) as consumer:
        # A poll decodes a whole batch, so the first one is measured too.
        start_s = time.process_time()
        for _ in orders:
            record = consumer.getone()
        assert record.value == orders[record.value.id]
        return time.process_time() - start_s


def _registry(node: EmbeddedNode) -> SchemaRegistryClient:
    return SchemaRegistryClient({"url": f"http://{node.address}"})


def _confluent_produce(node: EmbeddedNode, name: str, orders: list[Order]) -> float:
    schema = next(Topic(name, Order)._codec.definitions(None)).text
    serialize = AvroSerializer(_registry(node), schema, lambda order, _: order.model_dump())
    context = SerializationContext(name, MessageField.VALUE)
    producer = confluent_kafka.Producer(
        {
            "bootstrap.servers": node.kafka_bootstrap,
            "enable.idempotence": True,
            "queue.buffering.max.messages": len(orders),
        }
    )
    producer.produce(name, serialize(orders[0], context), str(orders[0].id))
    producer.flush()
    start_s = time.process_time()
    for order in islice(orders, 1, None):
        producer.produce(name, serialize(order, context), str(order.id))
    producer.flush()
    return time.process_time() - start_s


def _confluent_consume(node: EmbeddedNode, name: str, orders: list[Order]) -> float:
    deserialize = AvroDeserializer(
        _registry(node), from_dict=lambda fields, _: Order.model_validate(fields)
    )
    context = SerializationContext(name, MessageField.VALUE)
    settings = {"group.id": name, "auto.offset.reset": "earliest"}
    with closing(
        confluent_kafka.Consumer({"bootstrap.servers": node.kafka_bootstrap, **settings})
    ) as consumer:
        consumer.subscribe([name])
        order = deserialize(consumer.poll().value(), context)
        start_s = time.process_time()
        for _ in range(len(orders) - 1):
            order = deserialize(consumer.poll().value(), context)
        assert order == orders[order.id]
        return time.process_time() - start_s


def _read_frame(node: EmbeddedNode, name: str, count: int) -> pandas.DataFrame:
    return read_table(name, bootstrap_servers=node.address).to_pandas()


def _confluent_read_frame(node: EmbeddedNode, name: str, count: int) -> pandas.DataFrame:
    deserialize = AvroDeserializer(_registry(node))
    context, rows = SerializationContext(name, MessageField.VALUE), []
    settings = {"group.id": name, "enable.auto.commit": False, "auto.offset.reset": "earliest"}
    with closing(
        confluent_kafka.Consumer({"bootstrap.servers": node.kafka_bootstrap, **settings})
    ) as consumer:
        consumer.subscribe([name])
        while len(rows) < count:
            messages = consumer.consume(min(10_000, count - len(rows)), 1)
            rows += [deserialize(message.value(), context) for message in messages]
    return pandas.DataFrame(rows)


def _compare_frames(node: EmbeddedNode, report: Report, count: int, repeat: int) -> None:
    topic = Topic("frames", Order, key="id")
    with Producer(bootstrap_servers=node.address) as producer:
        for number in range(count):
            producer.send(topic, _order(number))
        producer.flush()
    readers = {"millstream": _read_frame, "confluent-kafka": _confluent_read_frame}
    read_table(topic, offsets=range(1), bootstrap_servers=node.address)  # Imports its libraries.
    for number in range(repeat):
        for client in reversed(readers) if number % 2 else readers:
            start_s = time.process_time()
            frame = readers[client](node, topic.name, count)
            report.add(_FRAME, (time.process_time() - start_s) / count * 1e6, column=client)
            assert sorted(frame["id"]) == list(range(count))
            assert frame["items"][0][1]["price"] == Decimal("19.90")
            del frame


_FRAME = "reading into pandas, CPU per order, µs"
_Run = Callable[[EmbeddedNode, str, list[Order]], float]
_CLIENTS: dict[str, dict[str, _Run]] = {
    "millstream": {"producing": _produce, "consuming": _consume},
    "confluent-kafka": {"producing": _confluent_produce, "consuming": _confluent_consume},
}


def main() -> int:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Exit normally, to stop the server.
    report, orders = Report(), list(map(_order, range(integer("RECORDS", 50_000))))
    gc.freeze()  # Otherwise both clients would pay for scanning these orders.
    with ExitStack() as stack:
        folder = stack.enter_context(TemporaryDirectory(prefix="millstream-bench-"))
        node = EmbeddedNode(Path(folder) / "node")
        stack.callback(node.kill)
        node.start()
        for number in range(repeat := integer("REPEAT", 5)):
            for client in reversed(_CLIENTS) if number % 2 else _CLIENTS:
                for work, run in _CLIENTS[client].items():
                    cpu_us = run(node, f"{client}.{number}", orders) / len(orders) * 1e6
                    report.add(f"{work}, CPU per order, µs", cpu_us, column=client)
        _compare_frames(node, report, integer("TABLE_RECORDS", 1_000_000), repeat)
    ours, theirs = report.columns.values()
    for name in ours:
        ratio = median(ours[name]) / median(theirs[name])
        goal = 1 / 3 if name == _FRAME else 1
        report.at_most(f"{name.partition(',')[0]}, ratio to confluent-kafka", ratio, goal)
    report.print()
    return 0


if __name__ == "__main__":
    sys.exit(main())
