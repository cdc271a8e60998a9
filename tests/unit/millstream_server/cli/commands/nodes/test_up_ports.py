"""Which ports and settings ``millstream up`` gives to its nodes. No node is started."""

import re
import socket

import pytest

from millstream_server.cli.main import main
from tests.fakes.interfaces import ports_in_a_row


@pytest.fixture
def port():
    with ports_in_a_row(4) as first:
        yield first


@pytest.fixture
def up(port, tmp_path, monkeypatch):
    """Returns the Kafka addresses that the command would print, or None if it fails."""
    said = []
    monkeypatch.setattr(
        "millstream_server.cli.commands.nodes.local.embedded.run_embedded",
        lambda _, announcement: said.append(announcement.kafka_address) or 0,
    )
    monkeypatch.setattr(
        "millstream_server.cli.commands.nodes.local.cluster_foreground.run_cluster",
        lambda cluster, *_, **__: said.append(cluster.kafka_bootstrap) or 0,
    )

    def run(*arguments):
        failed = main(["up", "--data", str(tmp_path), "--port", str(port), *map(str, arguments)])
        return None if failed else said.pop()

    return run


def test_it_follows_the_ports_of_the_brokers(up, port):
    assert up() == f"127.0.0.1:{port + 1}"
    assert up("--brokers", 2) == f"127.0.0.1:{port + 2},127.0.0.1:{port + 3}"


@pytest.mark.parametrize("brokers", [0, 1])
def test_it_can_be_chosen_or_switched_off(up, port, brokers, monkeypatch):
    assert up("--brokers", brokers, "--kafka-port", 0) == ""
    monkeypatch.setenv("MILLSTREAM_KAFKA__LISTENER", "")
    assert up("--brokers", brokers) == ""
    assert up("--brokers", brokers, "--kafka-port", port + 3) == f"127.0.0.1:{port + 3}"


@pytest.mark.parametrize("brokers", [0, 1])
def test_a_port_in_use_stops_the_start_only_if_it_was_asked_for(up, port, brokers, capsys):
    with socket.create_server(("127.0.0.1", port + 1)):
        other = up("--brokers", brokers).rpartition(":")[2]
        assert (
            f"{port + 1} is not free, so Kafka clients get port {other}" in capsys.readouterr().err
        )
        assert up("--brokers", brokers, "--kafka-port", port + 1) is None


def test_it_makes_way_for_the_admin_port(up, port):
    taken = f"127.0.0.1:{port + 1}"
    assert up("-X", f"admin.listener={taken}") not in (None, "", taken)


def test_the_configuration_can_switch_the_admin_port_off(port, tmp_path, monkeypatch):
    listeners = []
    monkeypatch.setattr(
        "millstream_server.cli.commands.nodes.local.embedded.run_embedded",
        lambda loaded, _: listeners.append(loaded.config.admin_listener) or 0,
    )
    monkeypatch.setenv("MILLSTREAM_ADMIN__LISTENER", "")
    assert main(["up", "--data", str(tmp_path), "--port", str(port)]) == 0
    assert listeners == [""]


def test_a_cluster_says_that_it_keeps_its_admin_ports(up, capsys):
    assert up("--brokers", 1, "-X", "admin.listener=")
    assert "admin.listener is ignored" in capsys.readouterr().err


@pytest.mark.parametrize("brokers", [0, 1])
def test_the_console_is_on_unless_the_configuration_turns_it_off(
    port, tmp_path, monkeypatch, brokers
):
    enabled = []
    monkeypatch.setattr(
        "millstream_server.cli.commands.nodes.local.embedded.run_embedded",
        lambda loaded, _: enabled.append(loaded.config.console_enable) or 0,
    )
    monkeypatch.setattr(
        "millstream_server.cli.commands.nodes.local.cluster_foreground.run_cluster",
        lambda cluster, *_, **__: (
            enabled.append(cluster.node("broker-1").config["console.enable"]) or 0
        ),
    )
    command = ["up", "--data", str(tmp_path), "--port", str(port), "--brokers", str(brokers)]
    main(command)
    main([*command, "-X", "console.enable=false"])
    monkeypatch.setenv("MILLSTREAM_CONSOLE__ENABLE", "false")
    main(command)
    assert enabled == [True, False, False]


def test_no_restart_needs_a_cluster_of_several_processes(up, capsys):
    assert up("--no-restart") is None
    assert "--no-restart needs --brokers" in capsys.readouterr().err


def test_named_listeners_get_fixed_ports_that_are_printed(up, port, capsys, monkeypatch):
    monkeypatch.setenv("MILLSTREAM_LISTENERS", f"127.0.0.1:{port},HOST://127.0.0.1:{port + 1}")
    monkeypatch.setenv("MILLSTREAM_ADVERTISED__LISTENERS", "HOST://localhost:19092")
    assert up() not in (None, f"127.0.0.1:{port + 1}"), "the named listener has the next port"
    assert "gRPC clients of the listener HOST use localhost:19092" in capsys.readouterr().err
    kafka = ("-X", "kafka.listener=127.0.0.1:0,HOST://127.0.0.1:0")
    assert not up(*kafka).endswith(":0")
    assert re.search(
        r"Kafka clients of the listener HOST use localhost:[1-9]", capsys.readouterr().err
    )


def test_named_listeners_are_rejected_where_they_would_be_ignored_or_unsafe(up, port, capsys):
    listeners = ("-X", f"listeners=127.0.0.1:{port},HOST://127.0.0.1:0")
    assert up("--brokers", 1, *listeners) is None
    assert "with --brokers each node has one listener" in capsys.readouterr().err
    assert up("--secure", *listeners, "-X", "listener.name.host.tls.enable=false") is None
    assert "--secure gives all listeners the same security" in capsys.readouterr().err


def test_nodes_that_start_together_get_different_admin_ports(port, tmp_path, monkeypatch):
    listeners = []

    def start(number):
        return main(["up", "--data", str(tmp_path / str(number)), "--port", str(number)])

    def run_embedded(loaded, _):
        listeners.append(loaded.config.admin_listener)
        return start(port + 2) if len(listeners) == 1 else 0

    monkeypatch.setattr(
        "millstream_server.cli.commands.nodes.local.embedded.run_embedded", run_embedded
    )
    assert start(port) == 0
    assert len(set(listeners)) == 2
