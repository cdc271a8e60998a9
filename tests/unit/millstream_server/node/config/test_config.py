"""Configuration: precedence, origins, and one clear sentence per mistake."""

from pathlib import Path
from typing import Any

import pytest

from millstream_server.node.config.service_links import is_service_link
from millstream_server.node.config.settings import raft_config, tls_files
from millstream_server.node.config.sources import ConfigError, known_keys, load_config
from millstream_server.runtime.network.tls import TlsFiles

TLS = {
    "tls.certificate.file": "/certificate",
    "tls.key.file": "/key",
    "tls.ca.file": "/ca",
}


def test_flags_override_environment_overrides_file_overrides_defaults(tmp_path: Path) -> None:
    file = tmp_path / "node.toml"
    file.write_text('node.id = 5\nnum.partitions = 7\n[broker]\nrack = "r1"\n')
    environment = {"MILLSTREAM_NUM__PARTITIONS": "8", "MILLSTREAM_BROKER_RACK": "r2", "HOME": "x"}
    loaded = load_config(str(file), environment, {"broker.rack": "r3"})
    config = loaded.config
    assert (config.node_id, config.num_partitions, config.rack) == (5, 8, "r3")
    assert loaded.origins == {
        "node.id": f"file {file}",
        "num.partitions": "environment",
        "broker.rack": "flag",
    }
    assert config.log_retention_ms == 604_800_000


def test_client_variables_are_not_node_keys() -> None:
    assert load_config(None, {"MILLSTREAM_BOOTSTRAP_SERVERS": "x:1"}, {}).origins == {}


def kubelet_variables(service: str) -> dict[str, str]:
    """The variables that Kubernetes sets in every container of a namespace for a Service with one
    port, named grpc."""
    name = service.upper().replace("-", "_")
    return {
        f"{name}_SERVICE_HOST": "10.96.0.17",
        f"{name}_SERVICE_PORT": "9092",
        f"{name}_SERVICE_PORT_GRPC": "9092",
        f"{name}_PORT": "tcp://10.96.0.17:9092",
        f"{name}_PORT_9092_TCP": "tcp://10.96.0.17:9092",
        f"{name}_PORT_9092_TCP_PROTO": "tcp",
        f"{name}_PORT_9092_TCP_PORT": "9092",
        f"{name}_PORT_9092_TCP_ADDR": "10.96.0.17",
    }


@pytest.mark.parametrize(
    "service",
    ["millstream", "millstream-broker", "millstream-metadata", "millstream-node-id", "other"],
)
def test_services_of_any_name_configure_nothing(service: str) -> None:
    environment = {**kubelet_variables(service), "MILLSTREAM_NODE__ID": "4"}
    loaded = load_config(None, environment, {})
    assert loaded.origins == {"node.id": "environment"}
    assert loaded.unread_variables == ()


def test_a_linked_container_configures_nothing() -> None:
    """These are the variables that Docker sets for --link node:millstream, including the linked
    container's environment."""
    environment = {
        "MILLSTREAM_NAME": "/app/millstream",
        "MILLSTREAM_PORT": "tcp://172.17.0.2:9092",
        "MILLSTREAM_PORT_9092_TCP_ADDR": "172.17.0.2",
        "MILLSTREAM_ENV_MILLSTREAM_NODE__ID": "7",
        "MILLSTREAM_ENV_PATH": "/bin",
    }
    loaded = load_config(None, environment, {})
    assert (loaded.origins, loaded.unread_variables) == ({}, ())


def test_no_key_can_be_set_by_the_name_of_a_service() -> None:
    for key in known_keys():
        name = "MILLSTREAM_" + key.replace(".", "_").upper()
        assert not any(is_service_link(name, value) for value in ("1", "tcp://h:1", "/a/b")), name


@pytest.mark.parametrize(
    ("variable", "value", "words"),
    [
        ("MILLSTREAM_NUM__PARTITION", "3", "did you mean 'num.partitions'"),
        ("MILLSTREAM_NUM_PARTITION", "3", "did you mean 'num.partitions'"),
        ("MILLSTREAM_LISTENER", "127.0.0.1:1", "did you mean 'listeners'"),
        ("MILLSTREAM_LISTENERS_PORT", "9092", "did you mean 'listeners'"),
        ("MILLSTREAM_QUOTA__WINDOW", "3", "unknown key 'quota.window'"),
    ],
)
def test_a_misspelt_variable_is_refused(variable: str, value: str, words: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load_config(None, {variable: value}, {})
    assert words in str(caught.value)


def test_variables_that_resemble_no_key_are_ignored_and_reported() -> None:
    environment = {"MILLSTREAM_VERSION": "0.1.0", "MILLSTREAM_HOME": "/opt", "HOME": "/root"}
    loaded = load_config(None, environment, {})
    assert loaded.origins == {}
    assert loaded.unread_variables == ("MILLSTREAM_VERSION", "MILLSTREAM_HOME")


@pytest.mark.parametrize(
    ("flags", "words"),
    [
        ({"listeners": "0.0.0.0:9092"}, "plaintext.allow=true"),
        ({"admin.listener": "0.0.0.0:9644"}, "is always plaintext"),
        ({**TLS, "admin.listener": "0.0.0.0:9644"}, "is always plaintext"),
        ({"kafka.listener": "0.0.0.0:9093"}, "kafka.listener 0.0.0.0:9093 is not a loopback"),
        ({"kafka.advertised.listener": "PLAINTEXT://h"}, "host:port"),
        ({"tls.key.file": "/key"}, "set all of"),
        ({**TLS, "tls.ca.file": ""}, "set all of"),
        ({"listeners": "nonsense"}, "host:port"),
        ({"num.partition": 3}, "did you mean 'num.partitions'"),
        ({"process.roles": "broker"}, "set controller.quorum.voters"),
        ({"process.roles": ""}, "process.roles is empty"),
        ({"node.id": "x"}, "node.id = 'x' (from flag)"),
        ({"broker.heartbeat.interval.ms": 2000}, "at most half"),
        ({"controller.quorum.voters": "h:1"}, "is not id@host:port"),
        ({"message.max.bytes": 8 << 20, "request.max.bytes": 65536}, "must not exceed"),
    ],
)
def test_mistakes_get_one_plain_sentence(flags: dict[str, Any], words: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load_config(None, {}, flags)
    assert words in str(caught.value)
    assert "\n" not in str(caught.value)


def test_plaintext_beyond_loopback_is_served_when_asked_for() -> None:
    flags = {"listeners": "0.0.0.0:9092", "plaintext.allow": "true"}
    assert load_config(None, {}, flags).config.plaintext_allow


def test_tls_is_served_beyond_loopback() -> None:
    config = load_config(None, {}, {**TLS, "listeners": "0.0.0.0:9092"}).config
    assert config.has_tls
    assert tls_files(config) == TlsFiles("/certificate", "/key", "/ca")
    assert tls_files(load_config(None, {}, {}).config) is None


def test_every_key_is_documented() -> None:
    assert all(description for description in known_keys().values())
    assert len(known_keys()) > 25


def test_the_size_of_the_raft_log_can_be_set() -> None:
    config = load_config(None, {}, {"raft.snapshot.entries": "100"}).config
    assert raft_config(config).snapshot_entries == 100
    raft_config(config).validate()


def test_unreadable_files_are_named(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="cannot read"):
        load_config(str(tmp_path / "none.toml"), {}, {})
    (tmp_path / "bad.toml").write_text("= 3")
    with pytest.raises(ConfigError, match="not valid TOML"):
        load_config(str(tmp_path / "bad.toml"), {}, {})


@pytest.mark.parametrize("ending", ["", "\n", "\nnode.id = 1\n"])
def test_a_duplicate_setting_is_rejected(tmp_path: Path, ending: str) -> None:
    file = tmp_path / "node.toml"
    file.write_text(f'console.enable = "true"\nconsole.enable = true{ending}')
    with pytest.raises(ConfigError, match=r"Cannot overwrite a value.*each key appears once"):
        load_config(str(file), {}, {})


def test_a_file_may_be_lines_as_kafka_has_them(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    file.write_text("# ends in a backslash \\\nnode.id=7\nprocess.roles=broker,\\\n  metadata\n")
    config = load_config(str(file), {}, {}).config
    assert (config.node_id, config.process_roles) == (7, ("broker", "metadata"))
    file.write_text("node.id")
    with pytest.raises(ConfigError, match=r"\.properties is not valid: line 1 is not key=value"):
        load_config(str(file), {}, {})


def test_a_node_that_only_keeps_metadata_ignores_the_kafka_listener():
    flags = {"process.roles": "metadata", "kafka.listener": "0.0.0.0:9093"}
    assert not load_config(None, {}, flags).config.has_kafka_listener


@pytest.mark.parametrize(
    ("listener", "advertised", "address"),
    [
        ("0.0.0.0:0", "", ("grpc.example.org", 7)),
        ("127.0.0.1:7", "", ("grpc.example.org", 7)),
        ("192.0.2.1:7", "", ("192.0.2.1", 7)),
        ("0.0.0.0:7", "kafka.example.org:19093", ("kafka.example.org", 19093)),
        ("0.0.0.0:0", "[::1]:0", ("::1", 7)),
    ],
)
def test_the_address_for_kafka_clients(listener, advertised, address):
    flags = {
        **TLS,
        "advertised.listeners": "grpc.example.org:1",
        "kafka.listener": listener,
        "kafka.advertised.listener": advertised,
    }
    assert load_config(None, {}, flags).config.kafka_address(7) == address
