"""``make bench NAME=keys``: compares the CPU time of sending unique keys with murmur2 and CRC-32.

Variables:

- RECORDS: the number of records in each run.
- REPEAT: the number of runs. The median, the minimum and the maximum are printed.

Every record has its own UUID as the key, so the producer's cache of keys never helps. The node runs
in this process for `Publish`, whose figure includes the broker, and in its own for the SDK.
"""

import signal
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from itertools import batched
from pathlib import Path
from random import Random
from statistics import median
from tempfile import TemporaryDirectory
from uuid import UUID

import grpc

from millstream import Admin, NewTopic, Producer
from millstream.testing import Cluster
from millstream.v1.broker_service_pb2 import PublishRecord, PublishRequest
from millstream.v1.broker_service_pb2_grpc import BrokerServiceStub
from tests.cluster.embedded_node import EmbeddedNode
from tools.benchmarks.report import Report
from tools.figures import integer

_HASHES = ("crc32", "murmur2")
_VALUE = bytes(100)
_RECORDS_PER_CALL = 1000


def _send(producer: Producer, topic: str, keys: list[bytes]) -> None:
    for key in keys:
        producer.send(topic, _VALUE, key=key)


def _send_many(producer: Producer, topic: str, keys: list[bytes]) -> None:
    for some in batched(keys, _RECORDS_PER_CALL, strict=False):
        producer.send_many(topic, [_VALUE] * len(some), keys=some)


def _with_sdk(
    send: Callable[[Producer, str, list[bytes]], None],
) -> Callable[[str, str, list[bytes]], float]:
    def run(address: str, topic: str, keys: list[bytes]) -> float:
        with Producer(bootstrap_servers=address) as producer:
            producer.send_and_wait(topic, _VALUE)
            start_s = time.process_time()
            send(producer, topic, keys)
            producer.flush()
            return time.process_time() - start_s

    return run


def _publish(address: str, topic: str, keys: list[bytes]) -> float:
    requests = [
        PublishRequest(topic=topic, records=[PublishRecord(key=key, value=_VALUE) for key in some])
        for some in batched(keys, _RECORDS_PER_CALL, strict=False)
    ]
    with grpc.insecure_channel(address) as channel:
        publish, start_s = BrokerServiceStub(channel).Publish, time.process_time()
        for request in requests:
            publish(request)
        return time.process_time() - start_s


def main() -> int:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # Exit normally, to stop the server.
    report, random = Report(), Random(1)
    count = integer("RECORDS", 100_000)
    keys = [str(UUID(int=random.getrandbits(128))).encode() for _ in range(count)]
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory(prefix="millstream-bench-")))
        node = EmbeddedNode(folder / "node", flush_mode="page_cache")
        stack.callback(node.kill)
        node.start()
        for call, run in {"send": _with_sdk(_send), "send_many": _with_sdk(_send_many)}.items():
            _compare(report, call, run, node.address, keys)
        cluster = stack.enter_context(Cluster(folder=folder / "cluster"))
        _compare(report, "Publish", _publish, cluster.bootstrap_servers, keys)
    report.print()
    return 0


def _compare(
    report: Report,
    call: str,
    run: Callable[[str, str, list[bytes]], float],
    address: str,
    keys: list[bytes],
) -> None:
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics(
            [NewTopic(f"{call}.{name}", 6, configs={"key.partitioner": name}) for name in _HASHES]
        )
    ratios = []
    for number in range(integer("REPEAT", 9)):
        order = reversed(_HASHES) if number % 2 else _HASHES
        cpu_s = {name: run(address, f"{call}.{name}", keys) for name in order}
        for name, seconds in cpu_s.items():
            report.add(f"{call}, CPU per record, µs", seconds / len(keys) * 1e6, column=name)
        ratios.append(cpu_s["murmur2"] / cpu_s["crc32"])
    report.at_most(f"{call}, ratio of murmur2 to CRC-32", median(ratios), 1.1)


if __name__ == "__main__":
    sys.exit(main())
