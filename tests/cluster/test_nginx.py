"""Real nginx with deploy/nginx.conf serves the console, the command line and the senders."""

import re
import ssl
import subprocess
import tomllib
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlencode

import grpc
import httpx
import pytest
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2, logs_service_pb2_grpc
from playwright.sync_api import expect
from websockets.sync.client import connect

from millstream import Producer, search
from millstream.testing import Cluster
from millstream_server.cli.main import main
from millstream_server.local_cluster import ReservedPorts
from tests.cluster.manual import ROOT
from tests.console.browser import chromium
from tests.console.pages import TIMEOUT_MS, messages, sign_in
from tests.fakes.certificate_authority import LOOPBACK, Authority
from tests.programs import installed
from tests.security.secured import secure_settings
from tests.waiting import LIMIT_S, wait_until

pytestmark = pytest.mark.slow

MAIN_CONFIG = """
daemon off;
user %(user)s;  # The default group may not exist.
master_process off;
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path temp;
    proxy_temp_path temp;
    fastcgi_temp_path temp;
    uwsgi_temp_path temp;
    scgi_temp_path temp;
    %(site)s
}
"""


class Site(NamedTuple):
    """A broker behind nginx."""

    address: str
    # The console's address, without the final slash.
    url: str
    ca: Path
    token_file: Path
    cluster: Cluster

    @property
    def login(self):
        return {"authorization": f"Bearer {self.token_file.read_text()}"}

    @property
    def trust(self):
        return ssl.create_default_context(cafile=self.ca)

    def run(self, *words):
        copied = f"{self.url}/#/logs?topics=a,b"
        login = ["-X", f"ssl.ca.location={self.ca}", "--token-file", str(self.token_file)]
        return main([*words, "-b", copied, *login])

    def post(self, path, **request):
        with httpx.Client(verify=self.trust, trust_env=False, timeout=LIMIT_S) as client:
            return client.post(self.url + path, **request)


def dotted(table, prefix=""):
    for name, value in table.items():
        if isinstance(value, dict):
            yield from dotted(value, f"{prefix}{name}.")
        else:
            yield prefix + name, value


@contextmanager
def behind_nginx(folder, path="", omitted=""):
    """Run nginx with the file, and a broker with the settings in the file's comment.
    ``omitted`` is a text to delete from the file."""
    nginx = [installed("nginx", "nginx"), "-p", folder, "-c", folder / "nginx.conf", "-e", "stderr"]
    authority = Authority(folder / "tls")
    certificate, key = authority.issue("nginx", *LOOPBACK)
    with ReservedPorts() as ports:
        port, upstream = ports.take(), ports.take()
        address = f"localhost:{port}"
        text = (ROOT / "deploy/nginx.conf").read_text()
        for old, new in {
            "/etc/ssl/logs.example.com.pem": certificate,
            "/etc/ssl/private/logs.example.com.key": key,
            "listen 443": f"listen 127.0.0.1:{port}",
            "127.0.0.1:9094": f"127.0.0.1:{upstream}",
            "logs.example.com:443": address,
            'console.url = "https://logs.example.com': f'console.url = "https://{address}{path}',
            "https://logs.example.com": f"https://{address}",
            '"127.0.0.1:9092,PROXY://localhost': '"PROXY://localhost',
            "location / {": f"location {path}/ {{",
            omitted: "",
        }.items():
            assert old in text
            text = text.replace(old, str(new))
        settings = dict(dotted(tomllib.loads("\n".join(re.findall(r"(?m)^#   (.*)", text)))))
        values = {"user": f"{folder.owner()} {folder.group()}", "site": text}
        (folder / "nginx.conf").write_text(MAIN_CONFIG % values)
        subprocess.run([*nginx, "-t"], check=True)
        with (
            Cluster(config=secure_settings(folder)[0] | settings) as cluster,
            subprocess.Popen(nginx) as process,
        ):
            try:
                wait_until((folder / "nginx.pid").read_text, "nginx to listen")
                url = f"https://{address}{path}"
                yield Site(address, url, authority.ca, folder / "admin.token", cluster)
            finally:
                process.terminate()


@pytest.fixture(scope="module", params=["", "/logs"], ids=["root", "sub-path"])
def site(request, tmp_path_factory):
    with behind_nginx(tmp_path_factory.mktemp("nginx"), request.param) as started:
        yield started


def test_the_command_line_finds_the_lines_of_every_kind_of_sender(site, capfd):
    assert site.post("/v1/lines", content="sender curl").status_code == 401
    site.post("/v1/lines", content="sender curl", headers=site.login).raise_for_status()
    record = {"body": {"string_value": "sender otlp"}}
    export = logs_service_pb2.ExportLogsServiceRequest(
        resource_logs=[{"scope_logs": [{"log_records": [record]}]}]
    )
    headers = site.login | {"content-type": "application/x-protobuf"}
    site.post("/v1/logs", content=export.SerializeToString(), headers=headers).raise_for_status()
    trust = grpc.ssl_channel_credentials(site.ca.read_bytes())
    with grpc.secure_channel(site.address, trust, [("grpc.enable_http_proxy", 0)]) as channel:
        stub = logs_service_pb2_grpc.LogsServiceStub(channel)
        stub.Export(export, timeout=LIMIT_S, metadata=tuple(site.login.items()))
    with Producer(
        bootstrap_servers=site.url, ssl_ca_location=str(site.ca), token_file=site.token_file
    ) as producer:
        for _ in range(3):  # Together, they exceed nginx's default limit for a request.
            producer.send("large", "sender " + "x" * 500_000)
    capfd.readouterr()
    assert site.run("search", "@logs,large", "sender", "--count") == 0
    assert re.findall(r"\d+", capfd.readouterr().out) == ["6"]


def test_the_broker_advertises_the_address_of_nginx(site, capfd):
    assert site.run("broker", "list") == 0
    assert site.address in capfd.readouterr().out


def test_a_websocket_passes(site):
    site.post("/v1/lines?service=ws", content="live", headers=site.login).raise_for_status()
    query = urlencode({"query": '{service_name="ws"}'})
    url = f"wss{site.url.removeprefix('https')}/loki/api/v1/tail?{query}"
    with connect(url, ssl=site.trust, additional_headers=site.login, proxy=None) as client:
        assert "live" in client.recv(LIMIT_S)


def test_a_killed_broker_is_named_as_the_cause_and_a_tail_continues(tmp_path, capfd):
    with behind_nginx(tmp_path) as site:
        client = {"ssl_ca_location": str(site.ca), "token_file": site.token_file}
        site.post("/v1/lines", content="before", headers=site.login).raise_for_status()
        with search("logs", since="1h", follow=True, bootstrap_servers=site.url, **client) as tail:
            hits = iter(tail)
            assert next(hits).value == b"before"
            site.cluster.kill(1)
            assert site.run("whoami", "--timeout", "1s") != 0
            site.cluster.restart(1)
            site.post("/v1/lines", content="after", headers=site.login).raise_for_status()
            assert next(hits).value == b"after"
    error = capfd.readouterr().err
    assert "502, so it is probably a proxy whose broker is down" in error
    assert "millstream up" not in error


@pytest.mark.full
def test_the_console_signs_in_and_searches(site):
    installed("chromium", "chromium")
    site.post("/v1/lines", content="browsed", headers=site.login).raise_for_status()
    with chromium() as browser:
        page = browser.new_page(ignore_https_errors=True)
        page.set_default_timeout(TIMEOUT_MS)
        page.goto(f"{site.url}/#/logs?q=browsed")
        sign_in(page, site.token_file.read_text())
        expect(messages(page).filter(has_text="browsed")).to_be_visible(timeout=TIMEOUT_MS)


@pytest.mark.parametrize(
    ("omitted", "cause"),
    [
        ("rewrite ^ /grpc$uri last;", "415, so it is probably a proxy that does not pass gRPC"),
        (" http2", "the server does not offer HTTP/2"),
    ],
    ids=["grpc_pass", "http2"],
)
def test_the_error_explains_a_proxy_that_does_not_pass_grpc(tmp_path, capfd, omitted, cause):
    with behind_nginx(tmp_path, omitted=omitted) as site:
        assert site.run("whoami", "--timeout", "2s") != 0
    error = capfd.readouterr().err
    assert cause in error
    assert "millstream up" not in error
