"""``bootstrap.servers`` accepts the console's address, as a browser shows it."""

import pytest

from millstream import InvalidConfigError
from millstream._client.config import ClientConfig


@pytest.mark.parametrize(
    ("given", "addresses", "uses_tls"),
    [
        ("a:1, b:2,", ("a:1", "b:2"), False),
        ("https://logs.example.com", ("logs.example.com:443",), True),
        ("HTTPS://a:9092/", ("a:9092",), True),
        ("http://a", ("a:80",), False),
        ("http://[::1]:9092/#/topics", ("[::1]:9092",), False),
        ("https://a/logs/#/logs?topics=x,y&q=user@b c,https://other", ("a:443",), True),
        ("https://a#/logs", ("a:443",), True),
        ("https://a/, https://b:1,c:2", ("a:443", "b:1", "c:2"), True),
        (["https://a/#/logs", "https://b"], ("a:443", "b:443"), True),
    ],
)
def test_a_url_names_a_host_a_port_and_whether_to_use_tls(given, addresses, uses_tls):
    config = ClientConfig.resolve(bootstrap_servers=given)
    assert (config.bootstrap_servers, config.uses_tls) == (addresses, uses_tls)


@pytest.mark.parametrize("url", ["https://a", "http://a"])
def test_a_url_never_disables_tls(url):
    config = ClientConfig.resolve(bootstrap_servers=url, security_protocol="SASL_SSL", token="t")
    assert config.security_protocol == "SASL_SSL"


@pytest.mark.parametrize(
    ("given", "settings", "message"),
    [
        ("https://a", {"security_protocol": "plaintext"}, "needs TLS"),
        ("http://a", {"token": "t"}, "without TLS"),
        ("https://a,http://b", {}, "must not mix"),
        ("https://", {}, "needs host:port"),
        ("https://a:0", {}, "needs host:port"),
        ("https://a:123456/", {}, "needs host:port"),
        ("https://user:hunter2@a/", {}, "hidden"),
    ],
)
def test_an_invalid_or_contradictory_url_is_rejected(given, settings, message):
    with pytest.raises(InvalidConfigError, match=message):
        ClientConfig.resolve(bootstrap_servers=given, **settings)


@pytest.mark.parametrize(
    "password", ["hunter2", "hunter2,x", "1,hunter2,x", "hunter2/x", "hunter2#"]
)
def test_the_password_in_a_url_is_never_shown(password):
    with pytest.raises(InvalidConfigError, match="as separate settings") as raised:
        ClientConfig.resolve(bootstrap_servers=f"a:1,https://user:{password}@b/")
    assert "hunter2" not in str(raised.value)
