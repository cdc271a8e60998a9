"""Tests Millstream with the lowest version of every runtime dependency that pyproject.toml allows.

The dependencies of those packages get their newest versions, as in a user's installation.
Arguments replace the tests that are run.
"""

import subprocess
import sys
import tempfile
import tomllib
import venv
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from packaging.requirements import Requirement

ROOT = Path(__file__).resolve().parents[2]
_DEVELOPMENT_EXTRAS = {"test-runner", "test", "test-frameworks", "dev", "fuzz"}
_SDK, _SERVER = "tests/unit/millstream", "tests/unit/millstream_server"
# The tests build Kafka batches and open WebSockets with these clients.
_TEST_CLIENTS = ("aiokafka[lz4,snappy,zstd]", "websockets")
TESTS = (
    f"{_SDK}/record/test_compression.py",  # cramjam
    f"{_SDK}/_producer/test_partitioner.py",  # murmurhash
    f"{_SDK}/transport/test_header_fields.py",  # hpack
    f"{_SDK}/_errors",  # googleapis-common-protos
    f"{_SDK}/_consumer/test_arrow.py",  # pyarrow, numpy
    f"{_SDK}/_typed/test_classes.py",  # fastavro
    f"{_SERVER}/schemas/decoding/test_corrupt_avro.py",
    f"{_SERVER}/schemas/formats",  # avro, grpcio-tools, jsonschema, referencing
    f"{_SERVER}/cli/test_help.py",  # typer
    f"{_SERVER}/cli/test_main.py",
    f"{_SERVER}/cli/test_control_characters.py",  # rich, ruamel.yaml
    f"{_SERVER}/cli/commands/security/test_tls_init.py",  # cryptography
    f"{_SERVER}/cli/commands/logs/test_search_commands.py",  # all layers of a node and the SDK
    f"{_SERVER}/search/test_query.py",  # google-re2, stringzilla
    f"{_SERVER}/logs/ingestion/test_otlp_layout.py",  # opentelemetry-proto
    f"{_SERVER}/sealing/test_rewrite.py",  # pyarrow, numpy
    f"{_SERVER}/logs/fields/bulk/test_bulk_parts.py",
    f"{_SERVER}/search/scan/test_sealed_results.py",
    f"{_SERVER}/broker/test_metrics.py",  # prometheus-client
    f"{_SERVER}/node/config/test_config.py",  # pydantic
    f"{_SERVER}/runtime/test_properties.py",  # javaproperties
    f"{_SERVER}/installer/test_setup.py",  # tomlkit
    f"{_SERVER}/node/test_node.py",  # grpcio-health-checking, pysyncobj
    f"{_SERVER}/runtime/test_http_client.py",  # httpx
    f"{_SERVER}/runtime/test_logs.py",  # structlog
    f"{_SERVER}/runtime/test_reflection.py",  # grpcio, grpcio-reflection
    f"{_SERVER}/runtime/web",  # h11, wsproto, protobuf's JSON format
    f"{_SERVER}/security/test_jwt_verification.py",  # joserfc
    "tests/cluster/test_mcp.py",  # mcp
    f"{_SERVER}/sql",  # duckdb
    f"{_SERVER}/security/single_sign_on",  # authlib
    "tests/cluster/test_round_trip.py",  # uvloop, in a real process
)


def lowest_pins(project: Mapping[str, Any]) -> Iterator[str]:
    """Yield ``name==version`` for each runtime dependency. Raises ValueError if a dependency has no
    lowest version."""
    declared = list(project["dependencies"])
    for extra, requirements in project["optional-dependencies"].items():
        if extra not in _DEVELOPMENT_EXTRAS:
            declared += requirements
    for requirement in map(Requirement, dict.fromkeys(declared)):
        if requirement.name == project["name"]:
            continue
        floors = [limit for limit in requirement.specifier if limit.operator in (">=", "==")]
        if not floors:
            raise ValueError(f"pyproject.toml names no lowest version of {requirement.name}")
        if requirement.marker is None or requirement.marker.evaluate():
            yield f"{requirement.name}=={floors[0].version}"


def main(tests: Sequence[str]) -> int:
    """Install the lowest versions into a temporary environment, and run the tests there."""
    pins = list(lowest_pins(tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]))
    print(*pins, flush=True)
    with tempfile.TemporaryDirectory() as folder:
        venv.create(folder, symlinks=True)
        python = f"{folder}/bin/python"
        pip = [sys.executable, "-m", "pip", "--python", python, "--disable-pip-version-check"]
        install = [*pip, "install", "--quiet", "--no-compile", "--editable", ".[all,test-runner]"]
        install += [*pins, *_TEST_CLIENTS]
        test = [python, "-m", "pytest", "-rfE", *tests]
        return subprocess.call(install, cwd=ROOT) or subprocess.call(test, cwd=ROOT)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:] or TESTS))
