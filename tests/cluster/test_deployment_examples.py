"""The manual's files for an open and for a secured cluster each start three working nodes."""

import re
from contextlib import closing
from dataclasses import replace

import confluent_kafka
import pytest

from tests.cluster.manual import ROOT, TIMEOUT_S, Example, Terminal, examples
from tests.fakes.interfaces import ports_in_a_row

pytestmark = pytest.mark.full

NODE_IDS = (1, 2, 3)
ADMINISTER = """
set -e
export MILLSTREAM_CONFIG="$PWD/admin.properties"
mkdir elsewhere && cd elsewhere
until millstream topic create logs -r 3; do sleep 0.2; done
millstream token create shipper --write logs --save-to ../shipper.token
"""
DENIED = (
    "millstream: User:shipper does not have the permission READ on topic 'logs'; the first "
    "argument names the topics, so to search all logs, run: millstream search @logs line "
    "--token-file shipper.token"
)


def on_loopback(text, first_port):
    """Node N serves gRPC on the Nth port, and Kafka's protocol three ports later."""
    for index, node_id in enumerate(NODE_IDS):
        text = text.replace(f"node-{node_id}.example.org:9092", f"127.0.0.1:{first_port + index}")
    return re.sub(r"node-\d\.example\.org", "127.0.0.1", text)


def settings_of(node_id, example, first_port):
    own, shared = example.code.split("\n\n")
    port = first_port + node_id - 1
    shared = shared.replace("0.0.0.0:9092", f"127.0.0.1:{port}")
    shared = shared.replace("0.0.0.0:9093", f"127.0.0.1:{port + len(NODE_IDS)}")
    shared = shared.replace("/var/lib/millstream", f"data-{node_id}")
    own = own.replace("1", str(node_id))
    return on_loopback(f'{own}\n{shared}admin.listener = ""\n', first_port)


def start_nodes(terminal, folder, node_file, commands, port):
    for node_id in NODE_IDS:
        (folder / f"{node_id}.toml").write_text(settings_of(node_id, node_file, port))
    format_command, serve_command = commands.code.replace("node.toml", "{}.toml").splitlines()
    for node_id in NODE_IDS:
        terminal.check(replace(commands, code=format_command.format(node_id)))
    for node_id in NODE_IDS:
        # No node is ready before all of them run, so this waits for no output.
        terminal.start(replace(commands, code=serve_command.format(node_id), output="…\n"))


def test_the_open_cluster_of_the_manual_creates_a_replicated_topic(tmp_path):
    node_file, commands, use, *_ = examples(ROOT / "docs/operating/deploying.md")
    with (
        ports_in_a_row(2 * len(NODE_IDS)) as port,
        closing(Terminal(tmp_path, {}, port)) as terminal,
    ):
        start_nodes(terminal, tmp_path, node_file, commands, port)
        export, *steps = on_loopback(use.code, port).splitlines()
        started = "until millstream cluster health | grep '3 brokers'; do sleep 0.2; done"
        for command in (export, started, *steps):
            terminal.check(replace(use, code=command))


def test_the_secured_cluster_of_the_manual_runs_without_security_warnings(tmp_path):
    prepare, node_file, commands, admin_file = (
        example
        for example in examples(ROOT / "docs/operating/security.md")
        if example.heading == "A secured cluster"
    )
    with (
        ports_in_a_row(2 * len(NODE_IDS)) as port,
        closing(Terminal(tmp_path, {}, port)) as terminal,
    ):
        for example in (prepare, admin_file):
            terminal.check(replace(example, code=on_loopback(example.code, port)))
        start_nodes(terminal, tmp_path, node_file, commands, port)
        terminal.check(Example("", "", "sh", ADMINISTER))
        settings = {
            "bootstrap.servers": f"127.0.0.1:{port + len(NODE_IDS)}",
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": str(tmp_path / "tls/ca.pem"),
            "sasl.mechanism": "PLAIN",
            "sasl.username": "token",
            "sasl.password": (tmp_path / "shipper.token").read_text().strip(),
        }
        producer, errors = confluent_kafka.Producer(settings), []
        producer.produce("logs", b"line", on_delivery=lambda error, _: errors.append(error))
        producer.flush(TIMEOUT_S)
        assert errors == [None]
        search = "millstream search logs line --token-file shipper.token"
        terminal.check(Example("", "", "console", search, DENIED))
    logs = [path.read_text() for path in tmp_path.glob("background-*")]
    assert ["check the security settings" in log for log in logs] == [False] * len(NODE_IDS)
