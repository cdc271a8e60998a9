"""A line about a failed request gets its trace ID even after the span has ended."""

import io
import json
import logging
import logging.handlers
import subprocess
import sys
from datetime import timedelta
from types import SimpleNamespace

import pytest
from opentelemetry.sdk.trace import TracerProvider

from millstream.logging import JsonFormatter

TRACER = TracerProvider(shutdown_on_exit=False).get_tracer("test")
MIDDLEWARE = """
with tracer.start_as_current_span("request") as span:
    raise KeyError(f"{span.get_span_context().trace_id:032x}")
"""
DJANGO = """
import logging, sys
from django.conf import settings
from django.http import HttpResponse
from django.urls import path
from opentelemetry.sdk.trace import TracerProvider
from millstream.logging import JsonFormatter
from millstream.logging.fields.trace_ids import remember_spans_of_django

def traced(get_response):
    def handle(request):
        if request.path != "/traced":
            return get_response(request)
        with TracerProvider().get_tracer("test").start_as_current_span("request") as span:
            print(f"{span.get_span_context().trace_id:032x}")
            return get_response(request)
    return handle

EMPTY = {"Content-Length": 0}  # This keeps a connection open.
urlpatterns = [path("<name>", lambda request, name: HttpResponse(status=500, headers=EMPTY))]
settings.configure(ROOT_URLCONF=__name__, MIDDLEWARE=[f"{__name__}.traced"], SECRET_KEY="test")
remember_spans_of_django()
handler = logging.StreamHandler(sys.stdout)
handler.setFormatter(JsonFormatter())
logging.basicConfig(handlers=[handler])
"""
TEST_CLIENT = """
from django.test import Client
Client().get("/traced")
Client().get("/untraced")
"""
RUNSERVER = """
import socket
from django.core.servers.basehttp import ThreadedWSGIServer, WSGIRequestHandler
from django.core.wsgi import get_wsgi_application

server = ThreadedWSGIServer(("127.0.0.1", 0), WSGIRequestHandler)
server.set_app(get_wsgi_application())
logging.getLogger("django.server").addHandler(handler)
logging.getLogger("django.request").disabled = True
with socket.create_connection(server.server_address) as client:
    for name in ("traced", "untraced", "traced"):
        client.sendall(f"GET /{name} HTTP/1.1\\r\\n\\r\\n".encode())
    client.sendall(b"GET / HTTP/x\\r\\n\\r\\n")
    server.finish_request(*server.get_request())
"""


def failure_in(module):
    """Return the record of an exception that has left a span in a module, and the trace ID."""
    try:
        exec(MIDDLEWARE, {"__name__": module, "tracer": TRACER})
    except KeyError as error:
        return logging.makeLogRecord({"exc_info": sys.exc_info()}), error.args[0]


def trace_id_of(record):
    return json.loads(JsonFormatter().format(record)).get("trace_id")


@pytest.mark.parametrize(
    "module", ["opentelemetry.instrumentation.asgi", "fastapi.telemetry._asgi"]
)
def test_an_exception_keeps_the_trace_of_the_instrumentation_that_it_has_left(module):
    record, trace_id = failure_in(module)
    assert trace_id_of(record) == trace_id
    assert trace_id_of(logging.makeLogRecord({})) is None


def test_the_active_span_comes_before_that_of_an_exception():
    record, _ = failure_in("opentelemetry.instrumentation.asgi")
    with TRACER.start_as_current_span("later") as span:
        assert trace_id_of(record) == f"{span.get_span_context().trace_id:032x}"


def test_the_variables_of_an_application_are_not_read():
    assert trace_id_of(failure_in("shop")[0]) is None


@pytest.mark.slow
def test_djangos_line_for_a_status_has_the_trace_of_its_own_request():
    output = subprocess.check_output([sys.executable, "-c", DJANGO + TEST_CLIENT], text=True)
    trace_id, *lines = output.splitlines()
    assert [json.loads(line).get("trace_id") for line in lines] == [trace_id, None]


@pytest.mark.slow
def test_each_access_line_of_a_connection_has_the_trace_of_its_own_request():
    output = subprocess.check_output([sys.executable, "-c", DJANGO + RUNSERVER], text=True)
    first, first_line, untraced, second, second_line, *invalid = output.splitlines()
    found = [json.loads(line).get("trace_id") for line in (first_line, untraced, second_line)]
    assert found == [first, None, second]
    assert {json.loads(line).get("trace_id") for line in invalid} == {None}


def test_gunicorns_access_line_has_the_trace_in_its_environment():
    glogging = pytest.importorskip("gunicorn.glogging")
    span = TRACER.start_span("request")
    request = {"REQUEST_METHOD": "GET", "RAW_URI": "/", "SERVER_PROTOCOL": "HTTP/1.1"}
    response = SimpleNamespace(status="500 Internal Server Error", headers=[])
    found = []
    for environ in (request | {"opentelemetry-flask.span_key": span}, request):
        logger = glogging.Logger.__new__(glogging.Logger)  # Its constructor configures logging.
        atoms = glogging.SafeAtoms(logger.atoms(response, [], environ, timedelta()))
        record = logging.LogRecord("gunicorn.access", logging.INFO, "", 0, "%(r)s", (atoms,), None)
        found.append(trace_id_of(record))
    assert found == [f"{span.get_span_context().trace_id:032x}", None]


def test_a_buffered_access_line_does_not_get_the_trace_of_a_later_request():
    output = logging.StreamHandler(io.StringIO())
    output.setFormatter(JsonFormatter())
    logger = logging.Logger("werkzeug")
    logger.addHandler(logging.handlers.MemoryHandler(2, target=output))
    spans = [TRACER.start_span("request") for _ in range(2)]
    for span in spans:
        variables = {"logger": logger, "environ": {"opentelemetry-flask.span_key": span}}
        exec("logger.info('GET /')", {"__name__": "werkzeug.serving"}, variables)
    found = [json.loads(line).get("trace_id") for line in output.stream.getvalue().splitlines()]
    assert found == [None, f"{spans[1].get_span_context().trace_id:032x}"]
