"""The addresses to which a login may return."""

from unittest.mock import Mock

import pytest

from millstream_metadata.image import NamedListener
from millstream_protocol.errors import ServiceError
from millstream_server.node.config import NodeConfig
from millstream_server.node.config.settings import single_sign_on_config
from millstream_server.runtime.rpc.listener_policy import ListenerPolicy
from millstream_server.security.single_sign_on.redirects import check_redirect, default_redirect

LISTENER = ListenerPolicy("", "required", has_tls=True)
IMAGE = Mock(
    nodes={
        number: Mock(
            node_id=number, roles={"broker"}, fenced=False, listener=lambda _, one=address: one
        )
        for number, address in enumerate(
            [NamedListener("", "One.example.com", 9092), NamedListener("", "two.example.com", 443)],
            1,
        )
    }
)


def config_of(settings):
    return single_sign_on_config(NodeConfig.model_validate(settings))


@pytest.mark.parametrize(
    "uri",
    [
        "https://one.example.com:9092/",
        "https://two.example.com/",
        "https://logs.example.com/below/a/path/",
        "http://localhost:8000/",
        "http://[::1]:8000/",
    ],
)
def test_the_consoles_addresses_are_accepted(uri):
    check_redirect(uri, config_of({"console.origins": "https://logs.example.com"}), IMAGE, LISTENER)


@pytest.mark.parametrize(
    "uri",
    [
        "https://foreign.invalid/",
        "https://192.0.2.1:9092/",
        "http://logs.example.com/",
        "https://one.example.com:9093/",
        "https://logs.example.com.foreign.invalid/",
        "https://logs.example.com@foreign.invalid/",
        "http://localhost:80@foreign.invalid/",
        "http://foreign.invalid\\@localhost/",
        "https://logs.example.com/?next=https://foreign.invalid/",
        "https://logs.example.com/#a",
        "//foreign.invalid/",
        "javascript://localhost/",
    ],
)
def test_other_addresses_are_rejected(uri):
    config = config_of({"console.origins": "https://logs.example.com"})
    with pytest.raises(ServiceError, match="not a known address of the console"):
        check_redirect(uri, config, IMAGE, LISTENER)


def test_the_command_returns_to_the_consoles_url_or_else_to_the_broker():
    def default(settings):
        return default_redirect(config_of(settings), IMAGE, LISTENER)

    assert default({"console.url": "https://logs.example.com/a"}) == "https://logs.example.com/a/"
    assert default({"console.enable": True}) == "https://one.example.com:9092/"
    with pytest.raises(ServiceError, match=r"console\.enable=true"):
        default({})


def test_the_responding_broker_replaces_another_broker_in_the_consoles_url():
    config = config_of({"console.enable": True, "console.url": "https://two.example.com"})
    assert default_redirect(config, IMAGE, LISTENER) == "https://one.example.com:9092/"


def test_a_node_without_a_console_avoids_a_fenced_broker(monkeypatch):
    config = config_of({"console.url": "https://two.example.com"})
    assert default_redirect(config, IMAGE, LISTENER) == "https://two.example.com/"
    monkeypatch.setattr(IMAGE.nodes[2], "fenced", True)
    assert default_redirect(config, IMAGE, LISTENER) == "https://one.example.com:9092/"
