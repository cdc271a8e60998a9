"""Runs the Go SDK's workloads with the same records as the Python workloads."""

import json
import subprocess
from base64 import b64encode

from tests.sdks.languages import build
from tools.benchmarks.client import Parameters, Row, rate_row
from tools.benchmarks.records import make_records

GO_PRODUCE, GO_CONSUME = "go-produce-receipts", "go-consume-poll"
# The Python workload that each Go workload is compared with.
COUNTERPARTS = {GO_CONSUME: "consume-getmany", GO_PRODUCE: "produce-receipts"}
_TIMEOUT_S = 600


def run_go(workload: str, parameters: Parameters) -> Row:
    """Run a workload in its own process. Raises RuntimeError with its stderr if it fails."""
    records = _records(parameters) if workload == GO_PRODUCE else {}
    done = subprocess.run(
        [build("go", "bench")],
        input=json.dumps({"name": workload, **parameters, **records}),
        capture_output=True,
        text=True,
        timeout=_TIMEOUT_S,
        check=False,
    )
    if done.returncode:
        raise RuntimeError(f"{workload} failed:\n{done.stderr[-4000:]}")
    return rate_row(size=parameters["size"], **json.loads(done.stdout))


def _records(parameters: Parameters) -> Parameters:
    """Encode the records so that equal keys and values share memory, as they do in Python."""
    keys, values = make_records(parameters["records"], parameters["size"])
    places = {data: place for place, data in enumerate(dict.fromkeys(keys + values))}
    return {
        "pool": [b64encode(data).decode() for data in places],
        "keys": [places[key] for key in keys],
        "values": [places[value] for value in values],
    }
