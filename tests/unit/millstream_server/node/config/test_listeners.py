"""How the settings of a node become its listeners, and which mistakes are rejected."""

import json
import re

import pytest

from millstream.testing import Cluster
from millstream_server.cli.main import main
from millstream_server.node.config.security_warnings import security_warnings
from millstream_server.node.config.sources import ConfigError, load_config
from millstream_server.node.node import NodeStartError
from tests.cluster.manual import ROOT, examples

TWO = {"listeners": "127.0.0.1:1,EXTERNAL://127.0.0.1:2"}
OWN = "listener.name.external."
TLS = {"tls.certificate.file": "/certificate", "tls.key.file": "/key", "tls.ca.file": "/ca"}
OWN_TLS = {OWN + "tls.certificate.file": "/own.pem", OWN + "tls.key.file": "/own.key"}
LOGIN = {OWN + "authentication.mode": "required"}
VOTERS = {"controller.quorum.voters": "1@h:1,2@h:3"}


def config_of(settings):
    return load_config(None, {}, settings).config


def advertised(config):
    """The gRPC address and the Kafka address of each listener."""
    return {
        one.name: tuple(port and port.address for port in (one.grpc, one.kafka))
        for one in config.all_listeners
    }


def test_entries_are_matched_by_name_in_any_order_and_case():
    config = config_of(
        {
            "listeners": ["0.0.0.0:1", "external://:2", "V6://[::1]:3"],
            "advertised.listeners": "External://outside:12, inside:11",
            "kafka.listener": "LEGACY://127.0.0.1:6,EXTERNAL://0.0.0.0:5,0.0.0.0:4",
            "kafka.advertised.listener": "LEGACY://old:16",
            "plaintext.allow": True,
        }
    )
    assert advertised(config) == {
        "": ("inside:11", "inside:4"),
        "EXTERNAL": ("outside:12", "outside:5"),
        "V6": ("[::1]:3", None),
        "LEGACY": (None, "old:16"),
    }
    assert config.node_address == "inside:11"


@pytest.mark.parametrize("mask", range(16))
def test_kafkas_plaintext_prefix_on_a_single_entry_changes_nothing(mask):
    plain = {
        "listeners": "127.0.0.1:1",
        "advertised.listeners": "h:11",
        "kafka.listener": "127.0.0.1:2",
        "kafka.advertised.listener": "k:12",
    }
    prefixed = {
        key: "PLAINTEXT://" * (mask >> bit & 1) + value
        for bit, (key, value) in enumerate(plain.items())
    }
    (listener,) = config_of(prefixed).all_listeners
    assert (listener.grpc.address, listener.kafka.address) == ("h:11", "k:12")
    assert listener.policy.name == ""


def test_an_override_changes_only_its_own_listener():
    own = {OWN + "tls.enable": "false", OWN + "plaintext.credentials.allow": "true", **LOGIN}
    first, external = config_of(TWO | TLS | own).all_listeners
    assert (first.has_tls, first.authentication_mode) == (True, "off")
    assert (external.has_tls, external.authentication_mode) == (False, "required")
    assert [one.plaintext_credentials_allow for one in (first, external)] == [False, True]


def test_nodes_use_the_security_of_a_first_listener_that_has_a_name():
    settings = {"listeners": "INSIDE://127.0.0.1:1,EXTERNAL://127.0.0.1:2", **TLS}
    config = config_of(settings | {"listener.name.inside.tls.enable": False})
    assert (config.has_tls, config.all_listeners[1].has_tls) == (False, True)


@pytest.mark.parametrize(
    "variable",
    [
        "MILLSTREAM_LISTENER__NAME__PLAINTEXT_HOST__PLAINTEXT__CREDENTIALS__ALLOW",
        "MILLSTREAM_LISTENER_NAME_PLAINTEXT_HOST_PLAINTEXT_CREDENTIALS_ALLOW",
    ],
)
def test_the_environment_overrides_a_listener_whose_name_has_an_underscore(variable):
    flags = {"listeners": "127.0.0.1:1,PLAINTEXT_HOST://127.0.0.1:2"}
    config = load_config(None, {variable: "true"}, flags).config
    assert config.all_listeners[1].plaintext_credentials_allow


def test_a_misspelt_override_in_the_environment_is_an_error():
    with pytest.raises(ConfigError, match=r"did you mean '.*external\.authentication\.mode'"):
        load_config(None, {"MILLSTREAM_LISTENER_NAME_EXTERNAL_AUTHENTICATION_MOD": "required"}, TWO)


def test_a_metadata_node_accepts_the_settings_of_the_brokers():
    settings = {
        "process.roles": "metadata",
        "kafka.listener": "EXTERNAL://0.0.0.0:2",
        OWN + "tls.enable": True,
        **LOGIN,
    }
    config = config_of(settings)
    assert advertised(config)["EXTERNAL"] == (None, None)
    assert config.authenticates, "it must keep the users of forwarded calls"


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({"listeners": ""}, "listeners is empty"),
        ({"listeners": "127.0.0.1:1,127.0.0.1:2"}, "only one entry may have no name"),
        ({"listeners": "A://127.0.0.1:1,a://127.0.0.1:2"}, "the name A appears twice"),
        ({"listeners": "A://127.0.0.1:1,127.0.0.1:2"}, "must be the first in listeners"),
        ({"listeners": "my-net://127.0.0.1:1"}, "'my-net' is not a listener name"),
        ({"listeners": "A://127.0.0.1"}, "is not host:port"),
        ({"listeners": "127.0.0.1:1,A://127.0.0.1:1"}, "have the same port"),
        ({"listeners": "0.0.0.0:1,A://127.0.0.1:1", **TLS}, "have the same port"),
        ({"kafka.listener": "EXTERNAL://127.0.0.1:2"}, "have the same port"),
        ({"admin.listener": "127.0.0.1:2"}, "has the port of admin.listener"),
        ({"advertised.listeners": "h:1,EXTERNAL://h:1"}, "both advertised as h:1"),
        ({"advertised.listeners": "OTHER://h:1"}, "an entry for OTHER, but listeners has none"),
        ({"kafka.advertised.listener": "EXTERNAL://h:3"}, "but kafka.listener has none"),
        ({"listeners": "A://[::1]:1", "advertised.listeners": "h:1,A://h:2"}, "two entries for A"),
        ({"advertised.listeners": "EXTERNAL://0.0.0.0:2"}, "would advertise 0.0.0.0:2"),
        ({"advertised.listeners": "PLAINTEXT://:1"}, "would advertise 0.0.0.0:1"),
        ({"listeners": "127.0.0.1:1,A://[::]:2", **TLS}, "put A://HOST:PORT into advertised"),
        ({"kafka.listener": "EXTERNAL://:3", **TLS}, "into kafka.advertised.listener"),
        ({"controller.quorum.voters": "1@h:2"}, "only through the first entry of listeners"),
        ({"inter.broker.listener.name": "A"}, "through the first entry of listeners"),
        ({"listener.security.protocol.map": "A:SSL"}, "set listener.name.NAME.tls.enable"),
        ({"listener.name.other.tls.enable": False}, "with the name OTHER"),
        ({"listener.name..tls.enable": False}, "separate listener with the name"),
        ({"listener.name.EXTERNAL.tls.enable": False}, "in lower case"),
        ({OWN + "authorization.mode": "off"}, "unknown key"),
        ({OWN + "ssl.keystore.location": "/k"}, "a listener can override only tls.enable"),
        ({OWN + "tls.client.auth": "none"}, "external.tls.client.auth = 'none'"),
        ({OWN + "tls.enable": True}, "needs a certificate for TLS"),
        ({OWN + "tls.client.auth": "required"}, "has TLS settings but no certificate"),
        ({OWN + "tls.key.file": "/own.key", **TLS}, "set both"),
        (OWN_TLS, "requires client certificates but trusts no CA"),
        ({"listeners": "EXTERNAL://127.0.0.1:1", **OWN_TLS}, "nodes verify each other's"),
        ({"listeners": "127.0.0.1:1,EXTERNAL://10.0.0.1:2"}, "external.plaintext.allow=true"),
        (
            {"listeners": "10.0.0.1:1,EXTERNAL://10.0.0.1:2", OWN + "plaintext.allow": True},
            "listeners 10.0.0.1:1 is not a loopback address",
        ),
        ({"listeners": "127.0.0.1:1,SSL://127.0.0.1:2"}, "the name SSL does not match"),
        ({"kafka.listener": "SASL_PLAINTEXT://127.0.0.1:3"}, "set authentication.mode=required"),
        ({"kafka.listener": "PLAINTEXT://127.0.0.1:3", **TLS}, "it uses TLS"),
        (LOGIN | VOTERS, "nodes must prove to each other that they are nodes"),
        (
            LOGIN | VOTERS | OWN_TLS | {OWN + "tls.ca.file": "/ca"},
            "nodes must prove to each other that they are nodes",
        ),
        (LOGIN | {"authorization.mode": "audit"}, "but the default listener has none"),
        (
            {
                "authentication.mode": "required",
                "authorization.mode": "audit",
                OWN + "authentication.mode": "off",
            },
            "but the listener EXTERNAL has none",
        ),
    ],
)
def test_a_mistake_gets_one_sentence_that_says_what_to_change(settings, words):
    with pytest.raises(ConfigError, match=re.escape(words)) as caught:
        config_of(TWO | settings)
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({}, []),
        (TLS, []),
        (LOGIN, ["the default listener has full access, and can create credentials"]),
        (LOGIN | TLS | {"admin.token.file": "/token"}, []),
        (TLS | {OWN + "tls.enable": False}, ["the listener EXTERNAL has full access, although"]),
        (TLS | {OWN + "tls.client.auth": "optional"}, [f"set {OWN}authentication.mode=required"]),
        (OWN_TLS | {OWN + "tls.enable": False}, [f"{OWN}tls.* has no effect"]),
        (TLS | {OWN + "plaintext.credentials.allow": True}, ["the listener uses TLS"]),
    ],
)
def test_a_listener_that_undermines_another_or_ignores_a_setting_is_reported(settings, words):
    warnings = list(security_warnings(config_of(TWO | settings)))
    assert len(warnings) == len(words), warnings
    assert all(one in warning for one, warning in zip(words, warnings, strict=True))


def test_a_named_port_that_is_in_use_is_named_in_the_error():
    with Cluster() as running:
        taken = f"EXTERNAL://{running.bootstrap_servers}"
        with pytest.raises(NodeStartError, match=f"cannot listen on {taken}: another program"):
            Cluster(listeners=f"127.0.0.1:0,{taken}")


def test_config_show_lists_the_effective_settings_of_each_listener(capsys):
    flags = [word for pair in (TWO | TLS | LOGIN).items() for word in ("-X", "=".join(pair))]
    assert main(["config", "show", "--effective", "--format", "jsonl", *flags]) == 0
    rows = map(json.loads, capsys.readouterr().out.splitlines())
    shown = {row["key"]: (row["value"], row["origin"]) for row in rows}
    assert shown[OWN + "authentication.mode"] == ("required", "flag")
    assert shown[OWN + "tls.key.file"] == ("/key", "inherited")
    assert shown[OWN + "tls.enable"] == (True, "inherited")


def test_the_examples_in_the_manual_advertise_the_addresses_that_it_names(tmp_path):
    docker, file, *_ = examples(ROOT / "docs/operating/networking.md")
    assert advertised(config_of(dict(re.findall(r"-X ([\w.]+)=(\S+)", docker.code)))) == {
        "": ("millstream:9092", "millstream:9093"),
        "HOST": ("localhost:19092", "localhost:19093"),
    }
    (tmp_path / file.output).write_text(file.code)
    inside, outside = load_config(str(tmp_path / file.output), {}, VOTERS).config.all_listeners
    assert (inside.has_tls, inside.authentication_mode) == (False, "off")
    assert (outside.has_tls, outside.authentication_mode) == (True, "required")
    assert outside.kafka.address == "node-1.example.org:19093"
