"""Measures a node's resident memory after rejected requests, and during large exports."""

import asyncio
import gzip
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any

from millstream import Admin, NewTopic
from millstream.transport import Channel
from millstream_server.logs.ingestion.otlp.signals import LOGS
from tests.cluster.embedded_node import EmbeddedNode
from tests.cluster.process_status import rss_megabytes
from tests.cluster.rejected_requests import (
    SETTINGS,
    export,
    grpc_call,
    http1,
    prepare_kinds,
)
from tools.campaigns.overload.sender import TOPIC
from tools.figures import integer, progress

_KEPT_MEGABYTES_MAX = 40
# The Helm chart gives a broker 2 GiB.
_PEAK_MEGABYTES_MAX = 1_300
_SETTLE_S = 20
_REJECTED_SENDERS, _EXPORTERS = 8, 100
_RETRIED = {"429", "503", "504", "UNAVAILABLE"}


class _Measurement:
    """Compares the memory of a node with its memory before the first request."""

    def __init__(self, node: EmbeddedNode) -> None:
        self._pid = node.pid
        self.before = self.peak = rss_megabytes(node.pid)
        self.broken: list[str] = []

    async def run(self, name: str, sending: Awaitable[list[str]], expected: str) -> None:
        """At least one response must be ``expected``, and the others must ask for a retry."""
        task, peak = asyncio.ensure_future(sending), 0.0
        while not task.done():
            await asyncio.wait([task], timeout=0.05)
            peak = max(peak, rss_megabytes(self._pid))
        responses, deadline_s = Counter(task.result()), time.monotonic() + _SETTLE_S
        while (kept := rss_megabytes(self._pid) - self.before) > _KEPT_MEGABYTES_MAX:
            if time.monotonic() > deadline_s:
                self.broken.append(f"{name}: the node keeps {kept:.0f} MB")
                break
            await asyncio.sleep(0.2)
        if peak > _PEAK_MEGABYTES_MAX:
            self.broken.append(f"{name}: the node used {peak:.0f} MB")
        if responses.keys() - _RETRIED != {expected}:
            self.broken.append(f"{name}: the responses were {dict(responses)}")
        self.peak = max(self.peak, peak)
        progress(f"{name}: {dict(responses)}, peak {peak:.0f} MB, then {kept:+.0f} MB")


def _port(address: str) -> int:
    return int(address.rpartition(":")[2])


async def _rejections(node: EmbeddedNode, measurement: _Measurement) -> None:
    async def repeat(send: Callable[[], Awaitable[str]]) -> list[str]:
        numbers = iter(range(integer("REQUESTS", 1_000)))

        async def sender() -> list[str]:
            return [await send() for _ in numbers]

        return list(chain(*await asyncio.gather(*(sender() for _ in range(_REJECTED_SENDERS)))))

    ports = _port(node.address), _port(node.kafka_bootstrap), node.admin_port
    for name, kind in (await asyncio.to_thread(prepare_kinds, *ports)).items():
        await measurement.run(name, repeat(kind.send), kind.expected)


async def _large_exports(node: EmbeddedNode, measurement: _Measurement) -> None:
    lines, port = ["x" * 100_000] * 300, _port(node.address)
    plain, in_json = export(TOPIC, *lines), gzip.compress(export(TOPIC, *lines, as_json=True))
    compressed, post = gzip.compress(plain), partial(http1, port, LOGS.http_path)

    async def call_without_compression() -> str:
        async with Channel(node.address) as channel:
            return (await channel.unary_unary(LOGS.grpc_path)(plain).code()).name

    for name, send in {
        "gRPC": call_without_compression,
        "gRPC, gzip": partial(grpc_call, port, LOGS.grpc_path, compressed, "gzip"),
        "HTTP": partial(post, "application/x-protobuf", plain),
        "HTTP, gzip": partial(post, "application/x-protobuf", compressed, "gzip"),
        "JSON, gzip": partial(post, "application/json", in_json, "gzip"),
    }.items():
        sending = asyncio.gather(*(send() for _ in range(_EXPORTERS)))
        await measurement.run(name, sending, "OK" if send is call_without_compression else "200")


MEMORY_WORKLOADS = {"rejections": _rejections, "large-exports": _large_exports}


def measure_memory(folder: Path, name: str) -> dict[str, Any]:
    """Run one of ``MEMORY_WORKLOADS`` on a new node, and return its row of the result."""
    node = EmbeddedNode(folder, **SETTINGS)
    try:
        node.start()
        with Admin(bootstrap_servers=node.address) as admin:
            admin.create_topics([NewTopic(TOPIC)])
            admin.wait_for_topics([TOPIC])
        measurement = _Measurement(node)
        asyncio.run(MEMORY_WORKLOADS[name](node, measurement))
        if '"level": "error"' in node.log_path.read_text():
            measurement.broken.append("the node has logged an error")
        return {
            "workload": name,
            "megabytes_before": round(measurement.before),
            "megabytes_peak": round(measurement.peak),
            "megabytes_after": round(rss_megabytes(node.pid)),
            "broken": measurement.broken,
        }
    finally:
        node.kill()
