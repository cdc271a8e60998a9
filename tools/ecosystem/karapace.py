"""Karapace: two instances share the schemas in ``_schemas``, and a third loads them later.

Karapace is installed from its source, so the variable KARAPACE names the Python of a virtual
environment that has it.
"""

import json
import os
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from millstream_server.local_cluster import ReservedPorts
from tools.benchmarks.peers.install import program
from tools.ecosystem.cluster import BROKERS, Cluster
from tools.ecosystem.framework import Framework
from tools.ecosystem.page import section
from tools.ecosystem.programs import (
    JOBS,
    TIMEOUT_S,
    Process,
    expect,
    install_python_package,
    running,
)
from tools.figures import progress

_CLIENT_VERSION = "2.16.2"
_TOPIC = "orders"
_VERSIONS = f"/subjects/{_TOPIC}-value/versions"
_ORDER = {"dish": "pizza"}
_DISH = {"name": "dish", "type": "string"}
_TABLE = {"name": "table", "type": "int", "default": 0}
_NOTE = {"name": "note", "type": "string", "default": ""}
# A new field without a default is not backward compatible.
_PRICE = {"name": "price", "type": "int"}


def _schema(*fields: dict[str, Any]) -> dict[str, Any]:
    return {"type": "record", "name": "Order", "fields": list(fields)}


class _Registry:
    """The HTTP API of one instance."""

    def __init__(self, process: Process, port: int) -> None:
        self.process = process
        self.url = f"http://127.0.0.1:{port}"
        self._opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def health(self) -> dict[str, Any]:
        return self._request("/_health")[1]

    def is_ready(self) -> bool:
        """Return whether the instance has loaded the schemas, and a primary accepts writes."""
        try:
            has_primary = self._request("/master_available") == (200, {"master_available": True})
        except urllib.error.URLError:
            return False
        return has_primary and self.health()["status"]["schema_registry_ready"]

    def register(self, schema: dict[str, Any]) -> tuple[int, Any]:
        return self._request(_VERSIONS, {"schema": json.dumps(schema)})

    def schemas(self) -> dict[int, dict[str, Any]]:
        """Return all versions of the subject, by schema id."""
        status, numbers = self._request(_VERSIONS)
        expect("the status of listing the versions", status, 200)
        versions = [self._request(f"{_VERSIONS}/{number}")[1] for number in numbers]
        return {version["id"]: json.loads(version["schema"]) for version in versions}

    def _request(self, path: str, body: object = None) -> tuple[int, Any]:
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/vnd.schemaregistry.v1+json"}
        request = urllib.request.Request(self.url + path, data, headers)
        try:
            with self._opener.open(request, timeout=TIMEOUT_S) as response:
                return response.status, json.load(response)
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()


class Karapace(Framework):
    title = "Karapace"

    @property
    def _client(self) -> Path:
        return self.programs / f"confluent-kafka-avro-{_CLIENT_VERSION}"

    def reason_to_skip(self) -> str | None:
        if os.environ.get("KARAPACE"):
            return None
        return "set KARAPACE to the Python of a virtual environment in which Karapace is installed"

    def install(self) -> None:
        program(os.environ["KARAPACE"])
        install_python_package(f"confluent-kafka[avro]=={_CLIENT_VERSION}", self._client)

    def check(self, cluster: Cluster) -> dict[str, Any]:
        cluster.create_topics(_TOPIC)
        schemas = {1: _schema(_DISH), 2: _schema(_DISH, _TABLE)}
        progress("registering schemas with two instances")
        with self._instance(cluster, "first") as first, self._instance(cluster, "second") as second:
            first.process.wait_until("the instances elected a primary", first.is_ready)
            self._run_client(cluster, first, "write", json.dumps(schemas[1]), json.dumps(_ORDER))
            expect("a compatible schema", second.register(schemas[2]), (200, {"id": 2}))
            expect("an incompatible schema", second.register(_schema(_DISH, _PRICE))[0], 409)
            first.process.wait_until("it had both schemas", lambda: first.schemas() == schemas)
            second.process.wait_until("it had both schemas", lambda: second.schemas() == schemas)
            first.process.stop()
            second.process.stop()
        expect("the replicas of _schemas", cluster.replication_factor("_schemas"), BROKERS)
        expect("the cleanup policy of _schemas", cluster.cleanup_policy("_schemas"), "compact")
        progress("loading the schemas in a new instance")
        with self._instance(cluster, "third") as third:
            expect("the schemas after a restart", third.schemas(), schemas)
            expect("the record", json.loads(self._run_client(cluster, third, "read")), _ORDER)
            newest = _schema(_DISH, _TABLE, _NOTE)
            expect("a schema after a restart", third.register(newest), (200, {"id": 3}))
            return {"version": third.health()["karapace_version"], "schemas": len(third.schemas())}

    @contextmanager
    def _instance(self, cluster: Cluster, name: str) -> Iterator[_Registry]:
        with closing(ReservedPorts()) as ports:
            (port,) = ports.take_all([0])
            command = [
                *section(self.title).example_for(cluster.kafka_bootstrap).split(),
                *("KARAPACE_HOST=127.0.0.1", f"KARAPACE_PORT={port}", "KARAPACE_LOG_LEVEL=INFO"),
                *(program(os.environ["KARAPACE"]), "-I", "-m", "karapace"),
            ]
            with running(command, self.folder / f"{name}.log") as process:
                registry = _Registry(process, port)
                process.wait_until(f"the {name} instance was ready", registry.is_ready)
                yield registry

    def _run_client(self, cluster: Cluster, registry: _Registry, action: str, *words: str) -> str:
        """Run jobs/avro_records.py, and return the last line of its output."""
        job = [f"PYTHONPATH={self._client}", sys.executable, str(JOBS / "avro_records.py")]
        arguments = [cluster.kafka_bootstrap, registry.url, _TOPIC, action, *words]
        with running([*job, *arguments], self.folder / f"{action}.log") as client:
            client.wait_for_success()
            return client.output().rstrip().rpartition("\n")[2]
