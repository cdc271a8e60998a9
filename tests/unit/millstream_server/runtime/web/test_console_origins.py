"""Which origins may call a node as its console, and at which hosts the console is served."""

import pytest

from millstream_server.runtime.web.console_origins import ConsoleOrigins

ORIGINS = ConsoleOrigins(
    "http", "broker-1.example", ("https://console.example", "http://logs.example:8080")
)


@pytest.mark.parametrize(
    ("origin", "authority", "is_accepted"),
    [
        ("http://127.0.0.1:9092", "127.0.0.1:9092", True),
        ("http://localhost:18080", "localhost:18080", True),  # a forwarded port
        ("http://localhost", "localhost", True),
        ("http://10.1.2.3:9092", "10.1.2.3:9092", True),
        ("http://[::1]:9092", "[::1]:9092", True),
        ("http://broker-1.example:9092", "broker-1.example:9092", True),
        ("http://logs.example:8080", "logs.example:8080", True),
        ("https://console.example", "console.example", True),  # a proxy that terminates TLS
        ("https://console.example", "10.1.2.3:9092", True),  # and replaces the host
        # DNS rebinding.
        ("http://other.example:9092", "other.example:9092", False),
        ("http://127.0.0.1.other.example:9092", "127.0.0.1.other.example:9092", False),
        ("http://localhost.other.example", "localhost.other.example", False),
        ("http://a.localhost:9092", "a.localhost:9092", False),
        ("http://a.broker-1.example:9092", "a.broker-1.example:9092", False),
        # Other pages.
        ("http://127.0.0.1:8000", "127.0.0.1:9092", False),
        ("http://127.0.0.1", "127.0.0.1:9092", False),
        ("http://localhost:9092", "127.0.0.1:9092", False),
        ("https://127.0.0.1:9092", "127.0.0.1:9092", False),
        ("http://console.example", "console.example", False),
        ("http://logs.example:8081", "logs.example:8081", False),
        ("null", "127.0.0.1:9092", False),
        # Malformed headers.
        ("", "127.0.0.1:9092", False),
        ("http://", "", False),
        ("http://localhost:1@other.example", "localhost:1@other.example", False),
        ("http://127.0.0.1:9092/", "127.0.0.1:9092/", False),
    ],
)
def test_a_call_needs_the_origin_of_a_host_that_no_other_site_controls(
    origin, authority, is_accepted
):
    assert ORIGINS.may_call(origin, authority) is is_accepted


@pytest.mark.parametrize(
    ("authority", "is_served"),
    [
        ("127.0.0.1:9092", True),
        ("LocalHost:1", True),
        ("[2001:db8::1]", True),
        ("broker-1.example:443", True),
        ("console.example", True),
        ("logs.example:8080", True),
        ("logs.example", False),
        ("other.example:9092", False),
        ("", False),
    ],
)
def test_files_are_served_at_the_same_hosts(authority, is_served):
    assert ORIGINS.may_load(authority) is is_served


def test_a_rejection_names_the_value_to_add_but_does_not_echo_a_malformed_host():
    assert "add http://other.example:1 to console.origins" in ORIGINS.rejection("other.example:1")
    assert "<b>" not in ORIGINS.rejection("<b>")
