"""Real nginx and a Python program give the right p95 by route from their format strings alone."""

import math
import random
import subprocess
import sys
from collections import defaultdict
from contextlib import ExitStack, closing
from http.client import HTTPConnection

import pytest

from millstream import Admin, NewTopic, search_counts
from millstream.testing import Cluster
from tests.cluster.restored import command
from tests.fakes.interfaces import ports_in_a_row
from tests.programs import installed
from tests.sealing import SEAL_AT_ONCE, wait_until_sealed
from tests.waiting import LIMIT_S, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.full]

ROUTES = ("/customers/<*>/orders", "/products/<*>", "/health")
NGINX_FORMAT = '$remote_addr [$time_local] "$request" $status $request_time'
PYTHON_FORMAT = "%(asctime)s ~ %(levelname)-8s ~ %(path)s ~ %(took_ms)d ~ %(message)s"
# The second log has the route that the client meant, from which the test computes its own p95.
NGINX_CONFIG = """
daemon off;
user %(user)s;  # The default group may not exist.
master_process off;
pid nginx.pid;
events {}
http {
    log_format custom '%(format)s';
    log_format routes '$http_x_route $request_time';
    access_log nginx.log custom;
    access_log routes.log routes;
    client_body_temp_path temp;
    proxy_temp_path temp;
    fastcgi_temp_path temp;
    uwsgi_temp_path temp;
    scgi_temp_path temp;
    server {
        listen 127.0.0.1:%(port)d;
        location / { proxy_pass http://127.0.0.1:%(shop_port)d; }
    }
}
"""
SHOP = """
import logging, sys, time
from http.server import BaseHTTPRequestHandler, HTTPServer

logging.basicConfig(filename="shop.log", format=sys.argv[1], level="INFO")

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        took_ms = int(self.headers["X-Delay"])
        time.sleep(took_ms / 1000)
        logging.info("served", extra={"path": self.path, "took_ms": took_ms})
        self.send_response_only(204)
        self.end_headers()

server = HTTPServer(("127.0.0.1", 0), Handler)
print(server.server_port, flush=True)
server.serve_forever()
"""


def send_requests(port):
    """Return the route and the delay of each request."""
    chance = random.Random(1)
    sent = []
    with closing(HTTPConnection("127.0.0.1", port, timeout=LIMIT_S)) as connection:
        for _ in range(150):
            route = chance.choice(ROUTES)
            delay_ms = chance.randrange(2 * len(route))
            path = route.replace("<*>", str(chance.randrange(100_000)))
            connection.request("GET", path, headers={"X-Route": route, "X-Delay": str(delay_ms)})
            with connection.getresponse() as response:
                assert response.status == 204
            sent.append((route, delay_ms))
    return sent


def write_logs(folder):
    """Run the shop behind nginx, and return the routes and durations of each program."""
    nginx = [installed("nginx"), "-p", folder, "-c", folder / "nginx.conf", "-e", "stderr"]
    with ExitStack() as stack:

        def start(arguments):
            process = subprocess.Popen(arguments, cwd=folder, stdout=subprocess.PIPE)
            stack.enter_context(process)
            stack.callback(process.terminate)
            return process

        shop = start([sys.executable, "-c", SHOP, PYTHON_FORMAT])
        port = stack.enter_context(ports_in_a_row(1))
        values = {
            "format": NGINX_FORMAT,
            "port": port,
            "shop_port": int(shop.stdout.readline()),
            "user": f"{folder.owner()} {folder.group()}",
        }
        (folder / "nginx.conf").write_text(NGINX_CONFIG % values)
        subprocess.run([*nginx, "-t"], check=True)
        start(nginx)
        wait_until((folder / "nginx.pid").read_text, "nginx to listen")
        sent = send_requests(port)
    logged = map(str.split, (folder / "routes.log").read_text().splitlines())
    return [(route, float(seconds)) for route, seconds in logged], sent


def p95_by_route(durations):
    """Return the count and the nearest-rank p95 of each route."""
    by_route = defaultdict(list)
    for route, duration in sorted(durations):
        by_route[route].append(duration)
    assert set(by_route) == set(ROUTES)
    return {
        route: (len(values), values[math.ceil(len(values) * 95 / 100) - 1])
        for route, values in by_route.items()
    }


def searched_p95(address, service, field):
    statistic = f"p95({field})"
    counts = search_counts(
        "logs",
        f"service={service} {field}>=0",
        by="@route",
        stats=statistic,
        bootstrap_servers=address,
    )
    return {count.values[0]: (count.count, count.stats[statistic]) for count in counts}


def archived_segments(archive):
    return {
        path: (path.stat().st_mtime_ns, path.read_bytes()) for path in archive.rglob("*.parquet")
    }


def test_pasted_formats_give_the_p95_by_route_in_every_tier_and_after_a_change(
    tmp_path, monkeypatch
):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    of_nginx, of_shop = map(p95_by_route, write_logs(tmp_path))
    archive = tmp_path / "archive"
    archive.mkdir()
    settings = {
        **SEAL_AT_ONCE,
        "archive.url": archive.as_uri(),
        "archive.upload.ms": 100,
        "log.retention.check.interval.ms": 200,
    }
    with (
        Cluster(brokers=2, config=settings) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        address = cluster.bootstrap_servers

        def sealed_bytes():
            return admin.describe_topic_usage(["logs"]).topics[0].sealed_disk_bytes

        def check(nginx_field="request_time", shop_field="took_ms"):
            assert searched_p95(address, "nginx", nginx_field) == of_nginx
            assert searched_p95(address, "shop", shop_field) == of_shop

        def define(verb, nginx_format, python_format):
            command(
                address, "parser", verb, "edge", "--where=service=nginx", "--nginx", nginx_format
            )
            command(
                address, "parser", verb, "shop", "--where=service=shop", "--python", python_format
            )

        def check_with_a_change():
            check()
            renamed = NGINX_FORMAT.replace("$request_time", "$seconds")
            define("alter", renamed, PYTHON_FORMAT.replace("took_ms", "millis"))
            check("seconds", "millis")
            assert searched_p95(address, "nginx", "request_time") == {}
            assert searched_p95(address, "shop", "took_ms") == {}
            define("alter", NGINX_FORMAT, PYTHON_FORMAT)
            check()

        define("create", NGINX_FORMAT, PYTHON_FORMAT)
        unsealed = {"seal.enable": "false", "remote.storage.enable": "false"}
        admin.create_topics([NewTopic("logs", 2, configs=unsealed)])
        for service in ("nginx", "shop"):
            command(address, "ship", "--service", service, str(tmp_path / f"{service}.log"))
        check_with_a_change()
        assert not sealed_bytes()

        admin.alter_configs({"logs": {"seal.enable": "true"}})
        wait_until_sealed(address, "logs")
        check_with_a_change()

        admin.alter_configs({"logs": {"remote.storage.enable": "true", "local.retention.ms": "0"}})
        wait_until(lambda: not sealed_bytes(), "the segments to leave the disk", pause_s=0.1)
        before = archived_segments(archive)
        check_with_a_change()
        assert archived_segments(archive) == before != {}
