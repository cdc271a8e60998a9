"""The audit log lets an operator follow a token, and names clients alike on every protocol."""

import re

import confluent_kafka
import pytest

from millstream import Admin, Producer
from millstream.v1 import security_service_pb2 as pb
from tests.security.kafka_clients import confluent_settings
from tests.security.secured import error_from, secured_cluster
from tests.waiting import wait_until

WHO = pb.DescribeCallerRequest()


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("audit")) as running:
        yield running


def test_the_lines_about_a_token_connect_its_id_and_user_without_the_secret(secured, lines):
    token = secured.token("shipper")
    _, token_id, random_part = token.split("_")
    secured.admin.security.RevokeToken(pb.RevokeTokenRequest(token_id=token))
    assert error_from(lambda: secured.client(token).security.DescribeCaller(WHO))
    created, revoked, failed = lines(token_id=token_id)
    assert (created["action"], created["user"]) == ("CreateToken", "shipper")
    assert (revoked["action"], revoked["user"]) == ("RevokeToken", "shipper")
    assert failed["reason"] == "the token is unknown or was revoked"
    assert random_part not in str(lines())


def test_the_deletion_of_a_user_names_the_revoked_tokens_and_grants(secured, lines):
    token_id = secured.token("leaver", ("READ", "topic:salaries")).split("_")[1]
    response = secured.admin.security.DeleteUser(pb.DeleteUserRequest(name="leaver"))
    assert [acl.resource_name for acl in response.deleted_acls] == ["salaries"]
    [line] = lines(action="DeleteUser", token_ids=[token_id])
    assert "salaries" in line["acls"][0]


def test_the_address_of_a_kafka_client_has_the_same_form_as_on_grpc(secured, lines):
    token = secured.token("stale")
    secured.admin.security.RevokeToken(pb.RevokeTokenRequest(token_id=token))
    producer = confluent_kafka.Producer(confluent_settings(secured, token))
    producer.produce("logs", b"line")
    wait_until(lambda: producer.poll(0.05) is not None and lines(method="token"))
    producer.purge()
    line = lines(method="token")[0]
    assert re.fullmatch(r"ipv4:127\.0\.0\.1:\d+", line["address"])
    assert (line["who"], line["token_id"]) == (line["address"], token.split("_")[1])


def test_an_exceeded_quota_names_the_user_like_the_other_lines(secured, lines):
    client = secured.client(secured.token("greedy"))
    quota = pb.AlterQuotasRequest(entity=pb.QuotaEntity(user="greedy"), set={"request_rate": 10})
    secured.admin.security.AlterQuotas(quota)
    for _ in range(1000):
        error_from(lambda: client.security.DescribeCaller(WHO))
        if lines(quota="request_rate"):
            break
    assert lines(quota="request_rate")[0]["who"] == "greedy"


def test_a_copy_of_a_record_has_a_line_without_its_content(secured, lines):
    secured.create_topic("resent")
    client = {"bootstrap_servers": secured.addresses[0], "token": secured.admin_token}
    with Producer(**client) as producer, Admin(**client) as admin:
        producer.send_and_wait("resent", "order")
        admin.resend_record("resent", 0, 0, validate_only=True)
        admin.resend_record("resent", 0, 0, value="a card number")
    (line,) = lines(action="ResendRecord")
    assert (line["topic"], line["offset"], line["edited"]) == ("resent", 0, ["value"])
    assert line["copy"] == "resent-0 at 1"
    assert "card number" not in str(line)
