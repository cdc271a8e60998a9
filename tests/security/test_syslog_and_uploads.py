"""ACLs and quotas apply to syslog and to uploads over plain HTTP."""

import gzip
from contextlib import suppress
from types import SimpleNamespace

import pytest

from millstream import QuotaEntity
from tests.cluster.syslog_node import numbered, stored, syslog_node
from tests.cluster.uploads import post
from tests.fakes.certificate_authority import Authority
from tests.security.secured import acl, administered, secure_settings
from tests.waiting import wait_until


@pytest.fixture
def running(tmp_path):
    settings, token = secure_settings(tmp_path)
    settings |= {
        "syslog.user": "devices",
        "syslog.buffer.bytes": 256 * 1024,
        "shutdown.timeout.ms": 240_000,
    }
    with (
        syslog_node(tmp_path, token, **settings) as (node, admin),
        administered(SimpleNamespace(bootstrap_servers=node.address), token) as secured,
    ):
        yield node, admin, secured


def test_an_open_syslog_connection_follows_the_acls_of_its_user(running):
    node, _, secured = running
    with node.connect("tcp") as endpoint:
        endpoint.sendall(b"<14>denied\n")
        node.send("udp", [b"<14>denied"])
        wait_until(lambda: node.dropped("rejected") == 2)
        node.wait_for_log("User:devices does not have the permission WRITE")
        secured.add_acls(acl("devices", "WRITE", "topic:syslog", host="127.0.0.1"))
        endpoint.sendall(b"<14>allowed\n")
        [hit] = stored(node.address, "", 1, token=secured.admin_token)
    assert hit.value == b"<14>allowed"


def test_a_quota_delays_syslog_and_a_graceful_stop_stores_what_has_arrived(running):
    node, admin, secured = running
    admin.alter_quotas(QuotaEntity("devices"), {"producer_byte_rate": 1})
    secured.add_acls(acl("devices", "WRITE", "topic:syslog"))
    node.send("tcp", numbered("debt", 1, padding=10_000))
    wait_until(lambda: node.metric("stored_messages_total") == 1)
    sent = {
        transport: numbered(transport, 50, padding=1_500) for transport in ("udp", "tcp", "tls")
    }
    with node.connect("tcp") as left_open:
        left_open.sendall(b"<14>unfinished")
        for transport, messages in sent.items():
            node.send(transport, messages)
        wait_until(lambda: node.send("udp", [b"x" * 8_000]) or node.dropped("buffer_full"))
        assert node.metric("stored_messages_total") == 1
        assert node.stop()
    node.start()
    for word, messages in {**sent, "unfinished": [b"<14>unfinished"]}.items():
        hits = stored(node.address, word, 1, token=secured.admin_token)
        assert [hit.value for hit in hits] == messages


def test_only_senders_with_a_certificate_of_the_syslog_ca_can_write(tmp_path):
    trusted, other = Authority(tmp_path / "trusted"), Authority(tmp_path / "other")
    certificates = {b"none": None, b"other": other.issue("a"), b"trusted": trusted.issue("a")}
    with syslog_node(tmp_path, syslog_tls_ca_file=str(trusted.ca)) as (node, _):
        for message, certificate in certificates.items():
            with suppress(OSError), node.connect("tls", certificate) as endpoint:
                endpoint.sendall(message)
                endpoint.unwrap()
        assert [hit.value for hit in stored(node.address, "", 1)] == [b"trusted"]
        node.wait_for_log("did not return a certificate")


def test_an_upload_needs_a_permission_and_its_decompressed_size_counts_for_the_quota(running):
    node, admin, secured = running
    admin.alter_quotas(QuotaEntity("ann"), {"producer_byte_rate": 1_000})
    login = {"authorization": "Bearer " + secured.token("ann", ("WRITE", "topic:syslog"))}
    assert post(node.address, "topic=syslog", b"line")[0] == 401
    assert post(node.address, "", b"line", login)[0] == 403
    assert post(node.address, "topic=syslog", gzip.compress(b"x" * 500_000), login)[0] == 200
    assert post(node.address, "topic=syslog", b"line", login)[0] == 429
