"""Parsing and formatting of addresses, including IPv6."""

import pytest

from millstream_server.runtime.network.addresses import (
    is_host,
    is_loopback,
    join_address,
    own_address,
    peer_host,
    split_address,
)


@pytest.mark.parametrize("address", ["127.0.0.1:9092", "[::1]:9092", "broker-1.example.org:0"])
def test_what_is_split_can_be_joined(address: str) -> None:
    assert join_address(*split_address(address)) == address


@pytest.mark.parametrize(
    "address", ["", "host", "host:", ":9092", "[]:9092", "host:65536", "h:-1", "[host]:1"]
)
def test_an_invalid_address_is_refused(address: str) -> None:
    with pytest.raises(ValueError, match="is not host:port"):
        split_address(address)


def test_an_ipv6_host_needs_brackets_and_is_returned_in_short_form() -> None:
    with pytest.raises(ValueError, match=r"write IPv6 as \[::1\]:9092"):
        split_address("::1:9092")
    assert split_address("[0:0:0:0:0:0:0:1]:9092") == split_address("[::1]:9092") == ("::1", 9092)


def test_a_certificate_names_an_ipv6_host_in_its_long_form() -> None:
    assert is_host("fd00::2", "FD00:0:0:0:0:0:0:2")
    assert not is_host("fd00::2", "FD00:0:0:0:0:0:0:3")
    assert is_host("broker-1.example.org", "broker-1.example.org")


@pytest.mark.parametrize(
    ("peer", "host"),
    [
        ("ipv4:10.0.0.1:5000", "10.0.0.1"),
        ("ipv6:%5Bfd00::2%5D:5000", "fd00::2"),
        ("unix:", "unix:"),
    ],
)
def test_the_host_of_a_peer_has_no_port_and_no_brackets(peer: str, host: str) -> None:
    assert peer_host(peer) == host


def test_a_process_that_listens_on_all_addresses_connects_to_itself_on_loopback() -> None:
    assert own_address("0.0.0.0", 9092) == "127.0.0.1:9092"
    assert own_address("::", 9092) == "127.0.0.1:9092"
    assert own_address("10.0.0.5", 9092) == "10.0.0.5:9092"


@pytest.mark.parametrize("host", ["localhost", "127.0.0.2", "::1"])
def test_loopback_is_known_by_name_and_number(host: str) -> None:
    assert is_loopback(host)


@pytest.mark.parametrize("host", ["example.org", "::", "0.0.0.0", "10.0.0.1"])
def test_other_hosts_are_not_loopback(host: str) -> None:
    assert not is_loopback(host)
