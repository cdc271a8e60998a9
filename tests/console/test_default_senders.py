"""With all defaults, each sender's first line is among the recent logs and on the start page."""

import json
import socket
import subprocess
import sys
from urllib.request import Request, urlopen

import confluent_kafka
import pytest
from playwright.sync_api import expect

from millstream import Admin
from millstream.testing import Cluster
from millstream_server.cli.main import main
from millstream_server.local_cluster import ReservedPorts
from tests.console.pages import messages
from tests.waiting import wait_until

pytestmark = pytest.mark.full

TIMEOUT_S = 120
CLI = ("-m", "millstream_server.cli")
RECENT_LOGS = ["search", "@logs", "--since", "5m"]
HANDLER = """
import logging, sys
from millstream.logging import MillstreamHandler

logging.basicConfig(handlers=[MillstreamHandler(bootstrap_servers=sys.argv[1])])
logging.error(input())
"""


@pytest.fixture(scope="module")
def syslog_port():
    with ReservedPorts() as ports:
        yield ports.take()


@pytest.fixture(scope="module")
def cluster(syslog_port):
    """A cluster that creates only log topics, as ``millstream serve`` does."""
    with Cluster(
        auto_create_topics_enable=False,
        auto_create_log_topics_enable=True,
        console_enable=True,
        syslog_listener=f"127.0.0.1:{syslog_port}",
    ) as cluster:
        yield cluster


@pytest.fixture
def senders(cluster, syslog_port, tmp_path, monkeypatch):
    monkeypatch.setenv("MILLSTREAM_BOOTSTRAP_SERVERS", cluster.bootstrap_servers)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))

    def run(*words, text=""):
        command = [sys.executable, *words]
        subprocess.run(command, input=f"{text}\n", text=True, check=True, timeout=TIMEOUT_S)

    def post(path, body, headers):
        request = Request(f"http://{cluster.bootstrap_servers}{path}", body.encode(), headers)
        urlopen(request, timeout=TIMEOUT_S).close()

    def ship_file(text):
        (tmp_path / "app.log").write_text(f"{text}\n")
        run(*CLI, "ship", tmp_path / "app.log")

    def otlp(text):
        scope = {"logRecords": [{"body": {"stringValue": text}}]}
        export = json.dumps({"resourceLogs": [{"scopeLogs": [scope]}]})
        post("/v1/logs", export, {"Content-Type": "application/json"})

    def syslog(text):
        with socket.socket(type=socket.SOCK_DGRAM) as sender:
            sender.sendto(f"<11>1 - web app - - - {text}".encode(), ("127.0.0.1", syslog_port))

    def kafka(text):
        producer = confluent_kafka.Producer({"bootstrap.servers": cluster.kafka_bootstrap})
        producer.produce("syslog", text)
        assert producer.flush(TIMEOUT_S) == 0

    return {
        "handler": lambda text: run("-c", HANDLER, cluster.bootstrap_servers, text=text),
        "file": ship_file,
        "pipe": lambda text: run(*CLI, "ship", text=text),
        "produce": lambda text: run(*CLI, "produce", "logs.script", text=text),
        "http": lambda text: post("/v1/lines", text, {}),
        "otlp": otlp,
        "syslog": syslog,
        "kafka": kafka,
    }


def test_every_sender_creates_its_topic_and_its_line_is_found(page, cluster, senders, capsys):
    def check(text):
        wait_until(lambda: main(RECENT_LOGS) == 0 and text in capsys.readouterr().out, text)
        page.goto("/")
        expect(messages(page)).to_contain_text([text])

    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        for name, send in senders.items():
            send(f"hello from {name}")
            check(f"hello from {name}")
            admin.delete_topics([topic.name for topic in admin.list_topics()])
