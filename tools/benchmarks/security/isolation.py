"""Measures the latency of a light client beside one that exceeds its quota.

The broker and each client run in a process of their own. The greedy client offers 100 times
its ``producer_byte_rate``. Its quota is then lifted, so that the rest of its records can be
delivered and counted.
"""

import asyncio
import gc
import statistics
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ProcessPoolExecutor
from contextlib import asynccontextmanager
from multiprocessing import get_context
from pathlib import Path
from typing import Any, NamedTuple

import grpc
from aiokafka import AIOKafkaProducer

from millstream import AsyncProducer
from millstream.v1 import broker_service_pb2 as broker_pb
from millstream.v1 import broker_service_pb2_grpc
from millstream.v1 import security_service_pb2 as pb
from millstream_protocol.errors import Reason
from millstream_server.local_cluster import LocalCluster
from millstream_server.runtime.rpc.errors import error_of
from tests.security.secured import administered, secure_settings
from tests.waiting import wait_until

_QUOTA = 50_000
_VALUE = b"x" * 1000
_STEP_S = 0.01
_GREEDY_RECORDS = round(100 * _QUOTA * _STEP_S / len(_VALUE))
_PROTOCOLS = ("produce", "publish", "kafka")
_SETTINGS = {
    "authentication.mode": "optional",
    "authorization.mode": "off",
    "default.replication.factor": 1,
    "flush.mode": "page_cache",
}

Send = Callable[[int], Awaitable[object]]


class _Client(NamedTuple):
    """``name`` is the user on gRPC, the client id on the Kafka port, and the topic."""

    protocol: str
    address: str
    name: str
    token: str


@asynccontextmanager
async def _sender(client: _Client) -> AsyncIterator[Send]:
    """Yield a function that sends a number of records and waits for their acknowledgement."""
    if client.protocol == "publish":
        async with grpc.aio.insecure_channel(client.address) as channel:
            stub = broker_service_pb2_grpc.BrokerServiceStub(channel)
            yield lambda count: _publish(stub, client, count)
        return
    producer: Any
    if client.protocol == "kafka":
        producer = AIOKafkaProducer(bootstrap_servers=client.address, client_id=client.name)
    else:
        producer = AsyncProducer(bootstrap_servers=client.address, token=client.token, linger_ms=0)

    async def send(count: int) -> None:
        for receipt in [await producer.send(client.name, _VALUE) for _ in range(count)]:
            await receipt

    async with producer:
        yield send


async def _publish(stub: Any, client: _Client, count: int) -> None:
    request = broker_pb.PublishRequest(topic=client.name)
    for _ in range(count):
        request.records.add(value=_VALUE)
    while True:
        try:
            await stub.Publish(request, metadata=[("authorization", f"Bearer {client.token}")])
            return
        except grpc.RpcError as failure:
            if (error := error_of(failure)).reason is not Reason.THROTTLED:
                raise
            await asyncio.sleep(error.retry_after_ms / 1000)


async def _paced(client: _Client, records: int, seconds: int) -> list[float]:
    async def timed(send: Send) -> float:
        begin_s = time.perf_counter()
        await send(records)
        return time.perf_counter() - begin_s

    async with _sender(client) as send:
        await send(records)
        tasks, begin_s = [], time.perf_counter()
        for step in range(round(seconds / _STEP_S)):
            await asyncio.sleep(begin_s + step * _STEP_S - time.perf_counter())
            tasks.append(asyncio.create_task(timed(send)))
        return await asyncio.gather(*tasks)


def _run(client: _Client, records: int, seconds: int) -> list[float]:
    gc.freeze()  # a full collection in the client would count as the broker's latency
    return asyncio.run(_paced(client, records, seconds))


def _p99_ms(latencies_s: list[float]) -> float:
    return round(1000 * statistics.quantiles(latencies_s, n=100)[-1], 2)


def _stored(secured: Any, topic: str) -> int:
    query = broker_pb.OffsetQuery(topic=topic, position={"latest": True})
    response = secured.admin.broker.ListOffsets(broker_pb.ListOffsetsRequest(queries=[query]))
    return int(response.answers[0].offset)


def _measure(secured: Any, pool: ProcessPoolExecutor, protocol: str, seconds: int) -> Any:
    on_kafka = protocol == "kafka"
    address = secured.cluster.kafka_bootstrap if on_kafka else secured.addresses[0]
    light, greedy = (
        _Client(protocol, address, name, secured.token(name))
        for name in (f"light-{protocol}", f"greedy-{protocol}")
    )
    for client in (light, greedy):
        secured.create_topic(client.name)
    entity = pb.QuotaEntity(client_id=greedy.name) if on_kafka else pb.QuotaEntity(user=greedy.name)
    alter = secured.admin.security.AlterQuotas
    alter(pb.AlterQuotasRequest(entity=entity, set={"producer_byte_rate": _QUOTA}))
    alone_ms = _p99_ms(pool.submit(_run, light, 1, seconds).result())
    flood = pool.submit(_run, greedy, _GREEDY_RECORDS, seconds)
    # The start of the greedy client's process must not count as its effect on the light client.
    wait_until(lambda: _stored(secured, greedy.name))
    begin_s = time.monotonic()
    beside_ms = _p99_ms(pool.submit(_run, light, 1, seconds).result())
    rate = _stored(secured, greedy.name) * len(_VALUE) / (time.monotonic() - begin_s)
    alter(pb.AlterQuotasRequest(entity=entity, unset=["producer_byte_rate"]))
    sent = (len(flood.result()) + 1) * _GREEDY_RECORDS
    return {
        "protocol": protocol,
        "alone_p99_ms": alone_ms,
        "beside_p99_ms": beside_ms,
        "ratio": round(beside_ms / alone_ms, 2),
        "quota_bytes_per_second": _QUOTA,
        # It includes the burst of one second, and the last request, which was accepted on credit.
        "greedy_bytes_per_second": round(rate),
        "greedy_sent": sent,
        "greedy_stored": _stored(secured, greedy.name),
    }


def measure(seconds: int) -> list[dict[str, Any]]:
    """Return a row for each protocol."""
    with tempfile.TemporaryDirectory(prefix="millstream-bench-") as name:
        folder = Path(name)
        settings, admin_token = secure_settings(folder)
        with LocalCluster.create(
            folder / "cluster", metadata=1, brokers=1, coordinators=1, config=settings | _SETTINGS
        ) as cluster:
            cluster.start()
            with (
                administered(cluster, admin_token) as secured,
                ProcessPoolExecutor(2, get_context("spawn")) as pool,
            ):
                return [_measure(secured, pool, protocol, seconds) for protocol in _PROTOCOLS]
