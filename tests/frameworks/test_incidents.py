"""With the manual's recipes for logs and traces, one bug is one problem and one notification."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from millstream import Admin, NewTopic, search, search_counts, search_patterns
from millstream.testing import Cluster
from millstream_server.dashboards.overview import overview
from tests.cluster.test_logging_recipes import DJANGO_PROJECT, Project, status_of
from tests.fakes.interfaces import ports_in_a_row
from tests.fakes.webhook import Webhook
from tests.programs import skip_or_fail
from tests.waiting import wait_until

ORDERS = (1, 2, 3)
# Each case, and the type of its problem.
BUGS = {"logged": "KeyError", "escaped": "ZeroDivisionError", "reraised": "bugs.PaymentError"}
BUGS_FILE = """
import logging

class PaymentError(Exception):
    pass

def logged(order):
    try:
        return {}[order]
    except KeyError:
        logging.exception("order %s has no card", order)

def escaped(order):
    return order / 0

def reraised(order):
    try:
        return [][order]
    except IndexError as error:
        logging.exception("order %s is not in stock", order)
        raise PaymentError(order) from error
"""
FASTAPI = """
import bugs
from fastapi import HTTPException

@app.get("/bugs/{case}/{order}")
def fail(case: str, order: int):
    getattr(bugs, case)(order)
    raise HTTPException(500)
"""
DJANGO = """
import bugs

def fail(request, case, order):
    getattr(bugs, case)(order)
    return JsonResponse({}, status=500)

urlpatterns.append(path("bugs/<case>/<int:order>", fail))
"""
# One of the bugs keeps its requests from reaching a view.
DJANGO_MIDDLEWARE = """
import bugs

def check(get_response):
    def handle(request):
        if request.path.startswith("/bugs/reraised/"):
            bugs.reraised(int(request.path[-1]))
        return get_response(request)
    return handle
"""
DJANGO_FILES = {
    **DJANGO_PROJECT,
    "shop/settings.py": DJANGO_PROJECT["shop/settings.py"] + 'MIDDLEWARE = ["shop.checks.check"]\n',
    "shop/checks.py": DJANGO_MIDDLEWARE,
    "shop/urls.py": DJANGO_PROJECT["shop/urls.py"] + DJANGO,
}
DJANGO_ASGI = """
import logging
from django.core.asgi import get_asgi_application

application = get_asgi_application()
for name in ("uvicorn", "uvicorn.access"):
    logging.getLogger(name).propagate = True
"""
FLASK = """
import bugs
from flask import Flask, abort

application = Flask(__name__)

@application.get("/bugs/<case>/<int:order>")
def fail(case, order):
    getattr(bugs, case)(order)
    abort(500)
"""
FLASK_LOGGING = """
import logging.config, runpy

logging.config.dictConfig(runpy.run_path("gunicorn.conf.py")["logconfig_dict"])
"""
CELERY = f"""
import bugs

@app.task(bind=True, max_retries=1, default_retry_delay=0)
def fail(task, case, order):
    try:
        getattr(bugs, case)(order)
    except ZeroDivisionError as error:
        raise task.retry(exc=error)

@signals.worker_ready.connect
def send_tasks(**_):
    for case in {list(BUGS)}:
        for order in {ORDERS}:
            fail.delay(case, order)
"""
CELERY_CONFIG = """
broker_url = "filesystem://"
broker_transport_options = {"data_folder_in": "queue", "data_folder_out": "queue"}
worker_enable_remote_control = False
worker_prefetch_multiplier = 0
"""
# Each framework's recipes, of which the last has the command, and the files to add to them.
FRAMEWORKS = {
    "FastAPI": (["FastAPI and uvicorn"], {"api.py": FASTAPI}),
    "FastAPI-builtin": (["FastAPI and uvicorn"], {"api.py": FASTAPI}),
    "Django-runserver": (["Django"], DJANGO_FILES),
    "Django-gunicorn": (["Django", "gunicorn"], DJANGO_FILES),
    "Django-uvicorn": (["Django"], {**DJANGO_FILES, "shop/asgi.py": DJANGO_ASGI}),
    "Flask-gunicorn": (["gunicorn"], {"shop/wsgi.py": FLASK}),
    "Flask-run": (["gunicorn"], {"shop/wsgi.py": FLASK + FLASK_LOGGING}),
    "Celery": (["Celery"], {"tasks.py": CELERY, "celeryconfig.py": CELERY_CONFIG}),
}
# The servers for which the manual has no command.
COMMANDS = {
    "Django-uvicorn": "uvicorn shop.asgi:application --lifespan off --port {port}",
    "Flask-run": "flask --app shop.wsgi:application run --port {port}",
}
ACCESS = '"HTTP/1.1" logger=* NOT span_kind=*'
LAST_ERROR = f'{{"level": "error", "message": "the test is over", "trace_id": "{"ab" * 16}"}}\n'


@pytest.fixture
def programs():
    """The folder with the programs of the extra ``test-frameworks``."""
    if "FRAMEWORKS_VENV" not in os.environ:
        skip_or_fail("run `make test NAME=frameworks`, which installs the frameworks")
    return Path(os.environ["FRAMEWORKS_VENV"]) / "bin"


@pytest.fixture
def address():
    with Cluster() as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        topics = ["logs.api", "logs.shop", "logs.tasks"]
        admin.create_topics([NewTopic(topic) for topic in topics])
        admin.wait_for_topics(topics)
        yield cluster.bootstrap_servers


def millstream(address, *arguments, text=""):
    command = [Path(sys.executable).with_name("millstream"), *arguments, "-b", address]
    subprocess.run(command, input=text, text=True, check=True)


def traced_command(project, programs, framework, port):
    """Follow the recipes of a framework, and return the command that starts it with tracing."""
    headings, files = FRAMEWORKS[framework]
    *_, command = map(project.follow, headings)
    if framework in COMMANDS:
        command = COMMANDS[framework].format(port=port)
    project.add({**files, "bugs.py": BUGS_FILE})
    (project.folder / "queue").mkdir()
    project.environment |= {
        "PATH": f"{programs}:{os.environ['PATH']}",
        "OTEL_METRICS_EXPORTER": "none",
        "OTEL_LOGS_EXPORTER": "none",
        "OTEL_RESOURCE_ATTRIBUTES": "service.version=1.4.0",
    }
    if framework == "FastAPI-builtin":  # FastAPI then creates the spans itself.
        project.environment["OTEL_PYTHON_DISABLED_INSTRUMENTATIONS"] = "fastapi"
    if framework.startswith("Django"):
        project.environment["DJANGO_SETTINGS_MODULE"] = "shop.settings"
    options = f"--service_name shop --exporter_otlp_endpoint http://{project.address}"
    return f"opentelemetry-instrument {options} {command}"


def count_of(address, query, statistic):
    counts = search_counts("@logs", query, stats=statistic, bootstrap_servers=address)
    return sum(group.stats[statistic] for group in counts)


def traces_by_path(address, query, paths):
    """Return the trace IDs of the lines or spans that mention each path."""
    return {
        path: {
            hit.core_fields().trace_id
            for hit in search("@logs", f'{query} "{path}"', bootstrap_servers=address)
        }
        for path in paths
    }


@pytest.mark.parametrize("framework", FRAMEWORKS)
def test_three_failed_requests_are_one_problem_and_one_notification(
    framework, programs, address, tmp_path
):
    requests = [f"/bugs/{case}/{order}" for case in BUGS for order in ORDERS]
    handled = "span_kind=consumer OR (span_kind=server status=500)"
    with Webhook() as webhook, ports_in_a_row(1) as port:
        rule = ("new", "@logs", "--new-pattern", "--webhook", webhook.url)
        millstream(address, "alert", "create", *rule)
        project = Project(tmp_path, address, port)
        with project.running(traced_command(project, programs, framework, port)) as process:
            if framework != "Celery":
                project.wait_until(lambda: status_of(port, "/") == 404)
                assert {status_of(port, path) for path in requests} == {500}
            wait_until(
                lambda: count_of(address, handled, "distinct(trace_id)") == len(requests),
                project.console,
                pause_s=1,
            )
            if framework != "Celery":
                project.wait_until(lambda: all(traces_by_path(address, ACCESS, requests).values()))
                spans = traces_by_path(address, "span_kind=server", requests)
                assert traces_by_path(address, ACCESS, requests) == spans
            project.wait_until(lambda: len(webhook.accepted(status="firing")) >= len(BUGS))
            process.terminate()

        problems = search_patterns("@logs", problems=True, bootstrap_servers=address)
        found = [(each.problem.exception_type, each.problem.occurrences) for each in problems]
        assert sorted(found) == sorted((name, len(ORDERS)) for name in BUGS.values())
        assert {tuple(each.problem.versions) for each in problems} == {("1.4.0",)}
        [panel] = (each for each in overview().panels if "Failed" in each.title)
        assert count_of(address, panel.query, panel.statistic) == len(requests)

        # When a later error has notified, the rule has decided on all earlier ones.
        millstream(address, "produce", "logs.shop", text=LAST_ERROR)
        project.wait_until(lambda: "the test is over" in str(webhook.requests))
        *patterns, _ = (each.body["pattern"] for each in webhook.accepted(status="firing"))
    assert sorted(pattern.partition(" @ ")[0] for pattern in patterns) == sorted(BUGS.values())
