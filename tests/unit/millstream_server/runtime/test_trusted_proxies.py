"""Which address in X-Forwarded-For is the client's."""

from unittest.mock import Mock

import pytest

from millstream_server.runtime.network.trusted_proxies import TrustedProxies, check_networks
from millstream_server.runtime.rpc.callers import Callers
from millstream_server.runtime.rpc.listener_policy import ListenerPolicy
from millstream_server.runtime.transport.forwarding import CLIENT

PROXIES = TrustedProxies(["10.0.0.0/8"])


@pytest.mark.parametrize(
    ("header", "host"),
    [
        ("192.0.2.1, 192.0.2.2, 10.0.0.3", "192.0.2.2"),
        ("10.0.0.9,10.0.0.3", "10.0.0.9"),
        ("192.0.2.1:443", "192.0.2.1"),
        ("[2001:DB8:0::1]:443", "2001:db8::1"),
        ("::ffff:192.0.2.1", "192.0.2.1"),
        ("192.0.2.1, unknown", ""),
        ("192.0.2.1, unknown, 10.0.0.3", "10.0.0.3"),
        ("x," * 20 + "192.0.2.1", "192.0.2.1"),
        ("192.0.2.1" + ",10.0.0.3" * 15, "192.0.2.1"),
        ("192.0.2.1" + ",10.0.0.3" * 16, "10.0.0.3"),
        ("", ""),
    ],
)
def test_the_client_is_the_last_address_that_is_not_a_trusted_proxy(header, host):
    assert PROXIES.forwarded_host("ipv4:10.0.0.1:5", [("x-forwarded-for", header)]) == host


@pytest.mark.parametrize("peer", ["ipv4:192.0.2.7:5", "ipv6:%5B::1%5D:5", "unix:"])
def test_the_header_of_an_untrusted_peer_is_ignored(peer):
    assert PROXIES.forwarded_host(peer, [("x-forwarded-for", "192.0.2.1")]) == ""


@pytest.mark.parametrize(
    "entry", ["proxy.invalid", "10.0.0.1/8", "0.0.0.0/0", "::/0", "::ffff:10.0.0.1"]
)
def test_an_invalid_or_unlimited_network_is_rejected(entry):
    with pytest.raises(ValueError, match=entry):
        check_networks((entry,))


def test_the_client_that_a_node_names_takes_precedence_only_on_the_first_listener():
    headers = [(CLIENT, "ipv4:192.0.2.9:7"), ("x-forwarded-for", "192.0.2.1")]
    context = Mock(
        peer=lambda: "ipv4:10.0.0.1:5",
        invocation_metadata=lambda: headers,
        time_remaining=lambda: None,
        auth_context=dict,
    )
    assert Callers(proxies=PROXIES).identify(context).host == "192.0.2.9"
    caller = Callers(listener=ListenerPolicy("EXTERNAL"), proxies=PROXIES).identify(context)
    assert (caller.host, caller.connection) == ("192.0.2.1", "ipv4:10.0.0.1:5")
