"""The syslog settings that a node rejects."""

import pytest

from millstream_server.node.config import NodeConfig
from millstream_server.node.config.settings import syslog_tls_files

TLS = {f"tls.{kind}.file": kind for kind in ("certificate", "key", "ca")}


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"authentication.mode": "optional"}, "without syslog.user"),
        (TLS, "without syslog.user"),
        ({"syslog.user": "millstream-admin"}, "syslog.user: .* reserved"),
        ({"syslog.topic": "a b"}, "syslog.topic: "),
        ({"syslog.timezone": "Mars"}, "Europe/Berlin"),
        ({"syslog.listener": "5514"}, "host:port"),
        ({"syslog.listener": "udp://127.0.0.1:5514"}, "both UDP and TCP"),
        ({"syslog.listener": "127.0.0.1:0"}, "other than 0"),
        ({"syslog.listener": "0.0.0.0:5514"}, "plaintext.allow"),
        ({"syslog.tls.listener": "127.0.0.1:6514"}, "needs a certificate"),
    ],
)
def test_an_error_says_what_to_change(settings, message):
    with pytest.raises(ValueError, match=message):
        NodeConfig.model_validate({"syslog.listener": "127.0.0.1:5514", **settings})


@pytest.mark.parametrize(
    ("settings", "needs_certificate"),
    [
        ({}, False),
        (TLS, True),
        ({**TLS, "tls.client.auth": "optional"}, False),
        ({**TLS, "tls.client.auth": "optional", "syslog.tls.ca.file": "senders"}, True),
    ],
)
def test_senders_need_a_certificate_like_clients_or_with_their_own_ca(settings, needs_certificate):
    files = syslog_tls_files(NodeConfig.model_validate(settings))
    assert files.client_certificate_optional is not needs_certificate
