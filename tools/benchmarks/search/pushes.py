"""Encodes lines as Loki's and OpenTelemetry's agents do, and posts the requests."""

import gzip
import pickle
import threading
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import NamedTuple

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest

from tests.cluster.loki_pushes import PROTOBUF, as_protobuf
from tests.cluster.request_cost.versions import BenchmarkError
from tools.benchmarks.search.entries import Entry, Pod
from tools.benchmarks.search.labeled_corpus import OTLP_NAMES

LOKI_PATH = "/loki/api/v1/push"
PEER_LOKI_PATH = "/insert/loki/api/v1/push?_msg_field=msg,message,log"
TENANT = "X-Scope-OrgID"

_CONNECTIONS = 3
_TIMEOUT_S = 300
_ATTEMPTS = 60


class Push(NamedTuple):
    """An HTTP request with log lines."""

    headers: Mapping[str, str]
    body: bytes

    def without_tenant(self) -> "Push":
        """Return the request for VictoriaLogs, which has no topics, and numbers as tenants."""
        headers = {name: value for name, value in self.headers.items() if name != TENANT}
        return Push(headers, self.body)


def loki_push(entries: Sequence[Entry]) -> Push:
    """Encode entries in Protobuf with Snappy, with a stream for each pod."""
    streams = [
        (pod.loki_labels(), [(entry.time_ns, entry.text) for entry in own])
        for pod, own in _by_pod(entries).items()
    ]
    return Push(PROTOBUF, as_protobuf(*streams))


def otlp_export(entries: Sequence[Entry]) -> Push:
    """Encode entries in Protobuf with gzip, with a resource for each pod."""
    request = ExportLogsServiceRequest()
    for pod, own in _by_pod(entries).items():
        logs = request.resource_logs.add()
        labels = pod.loki_labels()
        for label, name in OTLP_NAMES.items():
            logs.resource.attributes.add(key=name).value.string_value = labels[label]
        records = logs.scope_logs.add().log_records
        for entry in own:
            records.add(time_unix_nano=entry.time_ns).body.string_value = entry.text
    body = gzip.compress(request.SerializeToString(), compresslevel=1)
    return Push({**PROTOBUF, "Content-Encoding": "gzip"}, body)


def _by_pod(entries: Sequence[Entry]) -> dict[Pod, list[Entry]]:
    by_pod = defaultdict(list)
    for entry in entries:
        by_pod[entry.pod].append(entry)
    return by_pod


class PushFile:
    """Requests that wait in a file. All stores get the same ones, and the sender does not compete
    with them for a processor."""

    def __init__(self, path: Path, pushes: Iterable[Push]) -> None:
        self._path = path
        self.count = 0
        with path.open("wb") as file:
            for push in pushes:
                pickle.dump(push, file)
                self.count += 1

    def __iter__(self) -> Iterator[Push]:
        with self._path.open("rb") as file:
            for _ in range(self.count):
                yield pickle.load(file)


def post_all(address: str, path: str, pushes: Iterable[Push]) -> None:
    """Post the requests over a few connections. Raises BenchmarkError if one is rejected."""
    remaining = iter(pushes)
    lock = threading.Lock()
    stopping = threading.Event()

    def post_remaining() -> None:
        with closing(HTTPConnection(address, timeout=_TIMEOUT_S)) as connection:
            while not stopping.is_set():
                with lock:
                    push = next(remaining, None)
                if push is None:
                    return
                post(connection, path, push)

    with ThreadPoolExecutor(_CONNECTIONS) as pool:
        senders = [pool.submit(post_remaining) for _ in range(_CONNECTIONS)]
        try:
            for sender in as_completed(senders):
                sender.result()
        finally:
            stopping.set()


def post(connection: HTTPConnection, path: str, push: Push) -> None:
    """Post a request, and retry while the server is overloaded. Raises BenchmarkError."""
    for _ in range(_ATTEMPTS):
        connection.request("POST", path, push.body, push.headers)
        response = connection.getresponse()
        content = response.read()
        if response.status in (HTTPStatus.OK, HTTPStatus.NO_CONTENT):
            return
        if response.status != HTTPStatus.TOO_MANY_REQUESTS:
            break
        time.sleep(1)
    raise BenchmarkError(f"{path}: {response.status} {content!r}")
