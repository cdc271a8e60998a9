"""Runs docs/logs/python-frameworks.md and docs/logs/requests.md with the real programs."""

import http.client
import json
import os
import re
import signal
import socket
import subprocess
import sys
import time
from collections import Counter
from contextlib import contextmanager, suppress
from datetime import datetime, timedelta
from pathlib import Path

import grpc
import pytest

from millstream import Admin, NewTopic
from millstream.testing import Cluster
from millstream.v1.search_service_pb2 import SearchRequest
from millstream.v1.search_service_pb2_grpc import SearchServiceStub
from tests.cluster.manual import ADDRESS, TIMEOUT_S, current_manual, examples_of
from tests.fakes.interfaces import ports_in_a_row
from tests.programs import installed
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

RECIPES_PAGE = "docs/logs/python-frameworks.md"
REQUESTS_PAGE = "docs/logs/requests.md"
EPOCH = datetime.fromisoformat("1970-01-01T00:00Z")
SCRIPTS = {"dictConfig": "billing", "structlog": "cart", "loguru": "mailer"}
DJANGO_PROJECT = {
    "manage.py": """
import os
from django.core.management import execute_from_command_line
os.environ["DJANGO_SETTINGS_MODULE"] = "shop.settings"
execute_from_command_line()
""",
    "shop/settings.py": """
SECRET_KEY, ALLOWED_HOSTS, ROOT_URLCONF = "test", ["127.0.0.1"], "shop.urls"
""",
    "shop/urls.py": """
import logging
from django.http import JsonResponse
from django.urls import path

def show_order(request, order):
    logging.getLogger("orders").info("order shown", extra={"order": order})
    return JsonResponse({"share": 100 / order})

urlpatterns = [path("orders/<int:order>", show_order)]
""",
    "shop/wsgi.py": """
import os
from django.core.wsgi import get_wsgi_application
os.environ["DJANGO_SETTINGS_MODULE"] = "shop.settings"
application = get_wsgi_application()
""",
}
# SQLite stands in for PostgreSQL, and logs the statements that it receives in PostgreSQL's format.
STATEMENT_LOG = """
from datetime import UTC, datetime

def log_statement(sql):
    with open("postgresql.log", "a") as log:
        now = f"{datetime.now(UTC):%F %T.%f}"[:-3]
        print(f"{now} UTC [7] LOG:  duration: 120.5 ms  statement: {sql}", file=log)
"""
STOCK_PAGES = {
    "Django": {
        "shop/settings.py": """
MIDDLEWARE = ["shop.middleware.with_request_id"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "shop.db"}}
""",
        "shop/urls.py": """
from django.db import connection
from statement_log import log_statement

def show_stock(request):
    logging.info("stock shown")
    with connection.cursor() as cursor:
        connection.connection.set_trace_callback(log_statement)
        cursor.execute("SELECT %s", [5])
    return JsonResponse({})

urlpatterns.append(path("stock", show_stock))
""",
    },
    "FastAPI and uvicorn": {
        "api.py": """
import sqlite3
from statement_log import log_statement

@app.get("/stock")
def show_stock():
    logging.info("stock shown")
    database = sqlite3.connect(":memory:")
    database.set_trace_callback(log_statement)
    database.execute(request_id.commented("SELECT ?"), [5])
"""
    },
}
NGINX_CONFIG = """
daemon off;
user %s;  # The default group may not exist.
master_process off;
pid nginx.pid;
events {}
http {
    client_body_temp_path tmp;
    proxy_temp_path tmp;
    fastcgi_temp_path tmp;
    uwsgi_temp_path tmp;
    scgi_temp_path tmp;
    access_log off;
    %s
}
"""
CELERY_CONFIG = """
broker_url = "filesystem://"
broker_transport_options = {"data_folder_in": "queue", "data_folder_out": "queue"}
worker_enable_remote_control = False
worker_prefetch_multiplier = 0

from celery import signals

@signals.worker_ready.connect
def send_tasks(sender, **_):
    for order in (1, 2, 0):
        sender.app.send_task("tasks.ship", [order])

@signals.worker_process_init.connect
def log_at_exit(**_):
    signals.worker_process_shutdown.connect(say_goodbye)

def say_goodbye(**_):
    import logging
    logging.info("goodbye")
"""
OTLP_PROGRAM = """
import sys
from opentelemetry.exporter.otlp.proto.grpc.log_exporter import OTLPLogExporter
from opentelemetry.logs import SeverityNumber
from opentelemetry.sdk.logs import LoggerProvider
from opentelemetry.sdk.logs.export import BatchLogRecordProcessor
from opentelemetry.sdk.resources import Resource

provider = LoggerProvider(Resource({"service.name": "search"}))
provider.add_log_record_processor(BatchLogRecordProcessor(OTLPLogExporter(sys.argv[1])))
provider.get_logger("invoices").emit(body="invoice sent", severity_number=SeverityNumber.INFO)
provider.get_logger("invoices").emit(body="payment failed", severity_number=SeverityNumber.ERROR)
provider.shutdown()
"""


def status_of(port, path):
    """Return the status of a GET request, or None if nothing listens yet."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)
    with suppress(ConnectionRefusedError):
        connection.request("GET", path)
        with connection.getresponse() as response:
            response.read()
            connection.close()
            return response.status
    return None


class Project:
    """A folder in which a reader follows the recipes."""

    def __init__(self, folder, address, port, manual=None):
        self.manual = manual or current_manual()
        self.folder, self.address, self._port = folder, address, port
        self._since_ms = time.time_ns() // 1_000_000
        unrelated = ("OTEL", "DJANGO", "CELERY", "GUNICORN", "UVICORN")
        self.environment = {
            **{name: value for name, value in os.environ.items() if not name.startswith(unrelated)},
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(folder),  # gunicorn creates its control socket in one of these two
            "XDG_RUNTIME_DIR": str(folder),
        }

    def add(self, files):
        for name, text in files.items():
            path = self.folder / name
            path.parent.mkdir(exist_ok=True)
            with path.open("a") as file:
                file.write(text)

    def follow(self, heading):
        """Save the file of a recipe, and return its command."""
        recipes = examples_of(self.manual, RECIPES_PAGE)
        file, command = (one.code for one in recipes if one.heading == heading)
        assert ADDRESS in file
        self.add({file.splitlines()[0].removeprefix("# "): file.replace(ADDRESS, self.address)})
        return command.strip().replace("8000", str(self._port))

    @contextmanager
    def running(self, command):
        """Start a command. Afterwards, wait until it has exited."""
        with (self.folder / "console").open("w") as console:
            process = subprocess.Popen(
                ["bash", "-c", f"exec {command}"],
                cwd=self.folder,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=console,
                stderr=console,
                start_new_session=True,
                # A test run in the background of a shell would pass on an ignored SIGINT.
                preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
            )
        try:
            yield process
            process.wait(TIMEOUT_S)
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        assert "millstream.logging:" not in self.console()

    def run(self, command):
        """Run a command that must succeed, and return its process ID."""
        with self.running(command) as process:
            pass
        assert process.returncode == 0, self.console()
        return process.pid

    def console(self):
        return (self.folder / "console").read_text()

    def wait_until(self, condition):
        wait_until(condition, lambda: f"the program, which printed:\n{self.console()}")

    def request_orders(self):
        """Request two orders that succeed, and one that fails."""
        self.wait_until(lambda: self._status(1) == 200)
        assert (self._status(2), self._status(0)) == (200, 500)

    def _status(self, order):
        return status_of(self._port, f"/orders/{order}")

    @contextmanager
    def behind_nginx(self):
        """Run nginx with the configuration of the page on requests, and yield its port."""
        block = re.search(r"```nginx\n(.*?)```", self.manual[REQUESTS_PAGE], re.DOTALL)[1]
        with ports_in_a_row(1) as port:
            block = block.replace(":8000", f":{self._port}").replace("/var/log/nginx/", "")
            block = block.replace("listen 80;", f"listen 127.0.0.1:{port};")
            user = f"{self.folder.owner()} {self.folder.group()}"
            self.add({"nginx.conf": NGINX_CONFIG % (user, block)})
            command = [installed("nginx"), "-p", self.folder, "-c", "nginx.conf", "-e", "stderr"]
            with subprocess.Popen(command) as nginx:
                try:
                    self.wait_until(lambda: status_of(port, "/orders/1") == 200)
                    yield port
                finally:
                    nginx.send_signal(signal.SIGQUIT)

    def search(self, query=""):
        """Return the lines of this project that match, and check their timestamps."""
        request = SearchRequest(topics=["logs.*", "otlp-logs"], query=query)
        with grpc.insecure_channel(self.address, [("grpc.enable_http_proxy", 0)]) as channel:
            hits = [hit for one in SearchServiceStub(channel).Search(request) for hit in one.hits]
        lines = []
        for record in (hit.record for hit in hits if hit.record.timestamp_ms >= self._since_ms):
            lines.append(json.loads(record.value))
            since_1970 = datetime.fromisoformat(lines[-1]["time"]) - EPOCH
            assert since_1970 // timedelta(milliseconds=1) == record.timestamp_ms
        return lines

    def lines(self, service):
        """Return all lines, which must have the core fields."""
        lines = self.search()
        assert not self.search(f"@topic!=logs.{service}")
        for line in lines:
            assert (line["service"], line["host"]) == (service, socket.gethostname())
            assert line["level"].isupper()
            assert line["logger"]
            assert isinstance(line["pid"], int)
            assert "Traceback" not in line["message"]
        return lines


@pytest.fixture(scope="module")
def cluster():
    with Cluster() as running, Admin(bootstrap_servers=running.bootstrap_servers) as admin:
        services = (*SCRIPTS.values(), "shop", "api", "tasks")
        topics = ["otlp-logs", *(f"logs.{service}" for service in services)]
        admin.create_topics([NewTopic(topic) for topic in topics])
        admin.wait_for_topics(topics)
        yield running


@pytest.fixture
def project(cluster, manual, tmp_path):
    with ports_in_a_row(1) as port:
        yield Project(tmp_path, cluster.bootstrap_servers, port, manual)


def messages(lines, logger):
    return [line["message"] for line in lines if line["logger"] == logger]


def assert_has_the_orders(lines, error_logger):
    assert sorted(line["order"] for line in lines if line["logger"] == "orders") == [0, 1, 2]
    (failure,) = (line for line in lines if "exception" in line)
    assert (failure["level"], failure["logger"]) == ("ERROR", error_logger)
    assert "ZeroDivisionError" in failure["exception"]
    assert "100 / order" in failure["exception"]


def assert_has_the_access_log(lines, logger):
    found = messages(lines, logger)
    assert len(found) == 3
    assert sum('"GET /orders/0 HTTP/1.1" 500' in one for one in found) == 1


def test_every_recipe_has_a_test():
    frameworks = {"Django", "FastAPI and uvicorn", "gunicorn", "Celery"}
    recipes = examples_of(current_manual(), RECIPES_PAGE)
    assert {one.heading for one in recipes} == {*SCRIPTS, *frameworks}


@pytest.fixture(scope="module")
def scripts(cluster, tmp_path_factory):
    """Run all scripts and an OTLP program. Returns their process IDs, lines and errors."""
    project = Project(tmp_path_factory.mktemp("scripts"), cluster.bootstrap_servers, None)
    pids = {heading: project.run(project.follow(heading)) for heading in SCRIPTS}
    project.add({"otlp.py": OTLP_PROGRAM})
    project.run(f"python otlp.py http://{project.address}")
    return pids, project.search(), project.search("level>=error")


@pytest.mark.parametrize("heading", SCRIPTS)
def test_a_script_delivers_its_lines_with_the_core_fields(scripts, heading):
    pids, lines, _ = scripts
    sent, failed = (line for line in lines if line["service"] == SCRIPTS[heading])
    assert (sent["level"], sent["message"]) == ("INFO", "invoice sent")
    assert (failed["level"], failed["message"]) == ("ERROR", "payment failed")
    assert "exception" not in sent
    assert failed["exception"].endswith("ZeroDivisionError: division by zero")
    for line in (sent, failed):
        assert line["logger"] == ("__main__" if heading == "loguru" else "invoices")
        assert (line["host"], line["pid"]) == (socket.gethostname(), pids[heading])
        assert line["order"] == 7


def test_one_search_finds_the_errors_of_the_standard_library_structlog_loguru_and_otlp(scripts):
    _, lines, errors = scripts
    assert len(lines) == 8
    found = [(line["service"], line["message"]) for line in errors]
    assert found == [(service, "payment failed") for service in (*SCRIPTS.values(), "search")]


@pytest.mark.full
@pytest.mark.parametrize("heading", SCRIPTS)
def test_a_script_delivers_the_exception_that_stops_it(project, heading):
    command = project.follow(heading)
    project.add({f"{SCRIPTS[heading]}.py": "raise KeyError('price')\n"})
    with project.running(command):
        pass
    last = project.lines(SCRIPTS[heading])[-1]
    assert (last["level"], last["message"]) == ("CRITICAL", "uncaught KeyError")


@pytest.mark.full
def test_djangos_development_server_delivers_requests_and_exceptions(project):
    project.add(DJANGO_PROJECT)
    with project.running(project.follow("Django")) as process:
        project.request_orders()
        # The server logs a request after it has responded.
        project.wait_until(lambda: project.console().count("GET /orders") >= 3)
        process.send_signal(signal.SIGINT)
    lines = project.lines("shop")
    assert_has_the_orders(lines, "django.request")
    assert_has_the_access_log(lines, "django.server")


@pytest.mark.full
def test_uvicorn_delivers_its_access_log_and_its_last_line(project):
    with project.running(project.follow("FastAPI and uvicorn")) as process:
        project.request_orders()
        process.terminate()
    lines = project.lines("api")
    assert_has_the_orders(lines, "uvicorn.error")
    assert_has_the_access_log(lines, "uvicorn.access")
    server = messages(lines, "uvicorn.error")
    assert server[0] == f"Started server process [{process.pid}]"
    assert server[-1] == f"Finished server process [{process.pid}]"


@pytest.mark.full
@pytest.mark.parametrize("option", ["", "--preload"])
def test_gunicorn_with_django_delivers_every_line_of_the_master_and_the_workers(project, option):
    project.add(DJANGO_PROJECT)
    project.follow("Django")
    with project.running(f"{project.follow('gunicorn')} {option}") as process:
        project.request_orders()
        project.wait_until(lambda: project.console().count("Booting worker") == 2)
        process.terminate()
    lines = project.lines("shop")
    assert_has_the_orders(lines, "django.request")
    assert_has_the_access_log(lines, "gunicorn.access")
    printed = "".join(f"{line['message']}\n{line.get('exception', '')}\n" for line in lines)
    assert Counter(printed.split()) == Counter(project.console().split())
    workers = [line for line in lines if line["message"].startswith("Booting worker")]
    assert [line["message"].split()[-1] for line in workers] == [str(w["pid"]) for w in workers]
    assert (lines[-1]["message"], lines[-1]["pid"]) == ("Shutting down: Master", process.pid)


@pytest.fixture
def celery_command(project):
    project.add({"celeryconfig.py": CELERY_CONFIG})
    (project.folder / "queue").mkdir()
    return project.follow("Celery")


@pytest.mark.full
def test_celerys_prefork_processes_deliver_their_last_lines_at_shutdown(project, celery_command):
    with project.running(celery_command) as process:
        project.wait_until(lambda: project.console().count("succeeded in") == 2)
        project.wait_until(lambda: "raised unexpected" in project.console())
        process.terminate()
    lines = project.lines("tasks")
    assert_has_the_orders(lines, "celery.app.trace")
    assert [line["pid"] for line in lines if line["message"].endswith("ready.")] == [process.pid]
    children = {line["pid"] for line in lines if line["message"] == "goodbye"} - {process.pid}
    assert len(children) == 2
    assert {line["pid"] for line in lines if line["logger"] == "orders"} <= children


@pytest.mark.full
def test_a_celery_process_that_is_replaced_delivers_its_last_lines(project, celery_command):
    with project.running(f"{celery_command} --max-tasks-per-child 1") as process:
        project.wait_until(lambda: "raised unexpected" in project.console())
        project.wait_until(lambda: len(project.search("message=goodbye")) == 3)
        process.terminate()
    assert_has_the_orders(project.lines("tasks"), "celery.app.trace")


@pytest.mark.parametrize(
    "framework", ["Django", pytest.param("FastAPI and uvicorn", marks=pytest.mark.full)]
)
def test_a_request_id_connects_nginx_the_application_and_the_database(project, framework):
    project.add({**DJANGO_PROJECT, "statement_log.py": STATEMENT_LOG})
    command = project.follow(framework)
    *files, commands = (example.code for example in examples_of(project.manual, REQUESTS_PAGE))
    project.add({file.splitlines()[0].removeprefix("# "): file for file in files})
    project.add(STOCK_PAGES[framework])
    with project.running(command) as process:
        with project.behind_nginx() as port:
            assert [status_of(port, "/stock") for _ in range(2)] == [200, 200]
        process.send_signal(signal.SIGINT)

    project.environment["MILLSTREAM_BOOTSTRAP_SERVERS"] = project.address
    project.environment["XDG_STATE_HOME"] = str(project.folder)
    ship, find = commands.splitlines()
    project.run(re.sub("--follow .*", "access.log postgresql.log", ship))
    ids = re.findall(r"/stock.* request_id=(\w+)", (project.folder / "access.log").read_text())
    assert len(set(ids)) == 2
    for request_id in ids:
        project.run(re.sub(r"=\w+", f"={request_id}", find))
        found = project.console()
        assert found.count("stock shown") == found.count("SELECT 5") == 1
        assert found.count("request_time=") == 1
