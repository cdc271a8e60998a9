"""Whole programs: the instrumentor's entry point, and Celery."""

import json
import os
import subprocess
import sys
import tomllib
from importlib.util import find_spec

import pytest

from millstream.celery._shared_brokers import brokers
from tests.cluster.celery_workers.deployment import ROOT, Deployment
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

START = """
import sys, threading
from opentelemetry.instrumentation.auto_instrumentation import initialize
initialize(swallow_exceptions=False)
assert threading.active_count() == 1
assert not [name for name in sys.modules if name.startswith(("grpc", "millstream.transport"))]
import millstream
methods = millstream.Producer.send, millstream.Consumer.poll, millstream.AsyncQueueConsumer._take
print({hasattr(method, "__wrapped__") for method in methods})
"""
WITHOUT = """
import sys, millstream, millstream.logging
[getattr(millstream, name) for name in millstream.__all__], millstream.logging.MillstreamHandler
print([name for name in sys.modules if name.startswith(("opentelemetry", "wrapt"))])
"""
TRANSACTION = """
import os
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider
from millstream.opentelemetry import MillstreamInstrumentor

class Printer(SpanProcessor):
    def on_end(self, span):
        print(span.name.split()[0])

(provider := TracerProvider()).add_span_processor(Printer())
MillstreamInstrumentor().instrument(tracer_provider=provider)
from millstream import Consumer, Producer

name, options = os.environ["TOPIC"], {"bootstrap_servers": os.environ["SERVERS"]}
with Consumer(name, group_id=name, enable_auto_commit=False, **options) as consumer:
    with Producer(transactional_id=name, **options) as producer:
        with producer.transaction(consumer) as records:
            for record in records:
                producer.send(name + ".out", record.value)
"""
TASKS = """
import json, os
from celery import Celery
from opentelemetry import trace
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider

class Journal(SpanProcessor):
    def on_end(self, span):
        with open("spans", "a") as file:
            file.write(span.to_json(indent=None) + "\\n")

trace.set_tracer_provider(TracerProvider())
trace.get_tracer_provider().add_span_processor(Journal())
if "millstream" in os.environ["INSTRUMENTORS"]:
    from millstream.opentelemetry import MillstreamInstrumentor
    MillstreamInstrumentor().instrument()
if "celery" in os.environ["INSTRUMENTORS"]:
    from opentelemetry.instrumentation.celery import CeleryInstrumentor
    CeleryInstrumentor().instrument()
app = Celery(backend="rpc://")
app.conf.update(json.loads(os.environ["SETTINGS"]))

@app.task(bind=True, name="flaky")
def flaky(self):
    if not self.request.retries:
        raise self.retry(countdown=0.2)

if __name__ == "__main__":
    with trace.get_tracer("test").start_as_current_span("request"):
        flaky.apply_async(countdown=0.2).get(timeout=120)
"""


def output_of(code, folder, **variables):
    paths = filter(None, [str(folder), os.environ.get("PYTHONPATH")])
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(paths), **variables}
    done = subprocess.run(
        [sys.executable, "-c", code], env=environment, capture_output=True, text=True, check=False
    )
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.strip()


@pytest.mark.parametrize(("disabled", "is_wrapped"), [("", True), ("millstream", False)])
def test_the_entry_point_loads_no_client_and_can_be_disabled(tmp_path, disabled, is_wrapped):
    group = "opentelemetry_instrumentor"
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    metadata = tmp_path / "millstream-0.dist-info"  # An older install may lack the entry point.
    metadata.mkdir()
    (metadata / "METADATA").write_text("Name: millstream\nVersion: 0\n")
    target = project["entry-points"][group]["millstream"]
    (metadata / "entry_points.txt").write_text(f"[{group}]\nmillstream = {target}\n")
    # opentelemetry-distro would start the threads of its exporters.
    exporters = {f"OTEL_{signal}_EXPORTER": "none" for signal in ("TRACES", "METRICS", "LOGS")}
    output = output_of(START, tmp_path, OTEL_PYTHON_DISABLED_INSTRUMENTATIONS=disabled, **exporters)
    assert output == str({is_wrapped})


def test_the_sdk_alone_does_not_import_opentelemetry(tmp_path):
    assert output_of(WITHOUT, tmp_path) == "[]"


def test_a_transaction_has_each_span_once_if_the_clients_are_imported_later(traced, tmp_path):
    traced.send("a")
    output = output_of(TRANSACTION, tmp_path, TOPIC=traced.topic, SERVERS=traced.servers)
    assert sorted(output.split()) == ["poll", "process", "send"]


@pytest.mark.full
@pytest.mark.parametrize("instrumentors", ["millstream", "celery", "celery,millstream"])
def test_a_celery_task_has_one_trace_with_only_celerys_spans(shared_node, tmp_path, instrumentors):
    expected = []
    if "celery" in instrumentors:
        if find_spec("opentelemetry.instrumentation.celery") is None:
            pytest.skip("opentelemetry-instrumentation-celery needs an older opentelemetry-sdk")
        expected = ["apply_async/flaky", "run/flaky"] * 2
    (tmp_path / "tasks.py").write_text(TASKS)
    journal = tmp_path / "spans"
    deployment = Deployment(tmp_path, shared_node.address)
    deployment.environment["INSTRUMENTORS"] = instrumentors
    try:
        worker = deployment.start_worker()
        deployment.run("tasks.py")
        wait_until(lambda: journal.read_text().count("\n") > len(expected), "all spans")
        worker.stop()
    finally:
        deployment.close()
        brokers.close()
    spans = sorted(
        map(json.loads, journal.read_text().splitlines()), key=lambda span: span["start_time"]
    )
    assert [span["name"] for span in spans] == ["request", *expected]
    assert len({span["context"]["trace_id"] for span in spans}) == 1
    assert [span["parent_id"] for span in spans[1:]] == [
        span["context"]["span_id"] for span in spans[:-1]
    ]
