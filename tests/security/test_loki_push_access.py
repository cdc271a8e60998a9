"""Credentials, ACLs, quotas and missing topics on Loki's push route."""

import time
from base64 import b64encode

import pytest

from millstream.v1 import security_service_pb2 as pb
from tests.cluster.loki_pushes import as_json, as_otlp, push
from tests.security.secured import acl, secured_cluster

BODY = as_json(({"app": "shop"}, [(time.time_ns(), "line")]))


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    config = {"auto.create.topics.enable": "false", "log.topics": "logs,logs.creatable"}
    with secured_cluster(tmp_path_factory.mktemp("push"), config=config) as running:
        running.create_topic("logs")
        running.create_topic("logs.a")
        yield running


def push_as(secured, token, tenant=""):
    headers = {"Authorization": f"Bearer {token}", "X-Scope-OrgID": tenant}
    return push(secured.addresses[0], BODY, headers)


def test_a_push_needs_valid_credentials(secured):
    secured.set_password("ann", "correct horse")
    secured.add_acls(acl("ann", "WRITE", "topic:logs"))
    for login, status in ((b"ann:correct horse", 204), (b"ann:wrong", 401)):
        headers = {"Authorization": b"Basic " + b64encode(login)}
        assert push(secured.addresses[0], BODY, headers)[0] == status
    assert push(secured.addresses[0], BODY)[0] == 401


@pytest.mark.parametrize("path", ["/api/prom/push", "/otlp/v1/logs"])
def test_the_other_paths_have_the_same_logins_permissions_and_quotas(secured, path):
    user = path.replace("/", "")
    body, success = (as_otlp({}, {"body": "line"}), 200) if "otlp" in path else (BODY, 204)
    token = secured.token(user, ("WRITE", "topic:logs.a"))

    def status_for(tenant):
        headers = {"Authorization": f"Bearer {token}", "X-Scope-OrgID": tenant}
        return push(secured.addresses[0], body, headers, path)[0]

    assert push(secured.addresses[0], body, path=path)[0] == 401
    assert list(map(status_for, ("a", "b", ""))) == [success, 403, 403]
    quota = {"entity": pb.QuotaEntity(user=user), "set": {"producer_byte_rate": 0.001}}
    secured.admin.security.AlterQuotas(pb.AlterQuotasRequest(**quota))
    assert [status_for("a") for _ in range(2)] == [success, 429]


def test_a_tenant_grants_no_access(secured):
    token = secured.token("team-a", ("WRITE", "topic:logs.a"))
    assert [push_as(secured, token, tenant)[0] for tenant in ("a", "b", "")] == [204, 403, 403]


@pytest.mark.parametrize("tenant", ["creatable", "other"])
def test_a_sender_is_asked_to_retry_until_its_topic_exists(secured, tenant):
    token = secured.token(tenant, ("WRITE", f"topic:logs.{tenant}"))
    status, text = push_as(secured, token, tenant)
    assert status == 503
    assert f"millstream topic create logs.{tenant}" in text
    secured.create_topic(f"logs.{tenant}")
    assert push_as(secured, token, tenant)[0] == 204


def test_a_sender_that_exceeds_its_quota_is_asked_to_retry(secured):
    token = secured.token("slow", ("WRITE", "topic:logs"))
    quota = {"entity": pb.QuotaEntity(user="slow"), "set": {"producer_byte_rate": 0.001}}
    secured.admin.security.AlterQuotas(pb.AlterQuotasRequest(**quota))
    assert [push_as(secured, token)[0] for _ in range(2)] == [204, 429]


def test_a_push_is_forwarded_to_the_leader_and_charged_once(tmp_path):
    with secured_cluster(tmp_path, brokers=2) as secured:
        token = secured.token("far", ("WRITE", "topic:logs"))
        # The brokers have the ids 2 and 3.
        leads = secured.create_topic("logs").partitions[0].leader_id - 2
        leader, other = secured.addresses[leads], secured.addresses[1 - leads]
        for broker in range(2):  # each responds once it has the change
            rate = {"producer_byte_rate": 0.001 * (1 + broker)}
            request = pb.AlterQuotasRequest(entity=pb.QuotaEntity(user="far"), set=rate)
            secured.client(secured.admin_token, broker).security.AlterQuotas(request)
        headers = {"Authorization": f"Bearer {token}"}
        assert [push(address, BODY, headers) for address in (other, leader)] == [(204, "")] * 2
