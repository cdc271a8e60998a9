"""Passwords on gRPC, Connect and OTLP/HTTP, in a cluster that also admits anonymous clients."""

import hashlib
import json
from base64 import b64encode
from contextlib import closing
from http.client import HTTPConnection

import pytest

from millstream.v1 import broker_service_pb2 as broker
from millstream.v1 import security_service_pb2 as pb
from millstream_protocol.errors import Reason
from tests.security.secured import TIMEOUT_S, acl, error_from, secured_cluster

ORIGIN, PASSWORD = "https://app.example", "pass:wörd"
DESCRIBE_CALLER, WHO = "/millstream.v1.SecurityService/DescribeCaller", pb.DescribeCallerRequest()
EXPORT = {"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": {"stringValue": "line"}}]}]}]}


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    config = {
        "authentication.mode": "optional",
        "cors.allowed.origins": ORIGIN,
        "otlp.logs.topic": "logs",
    }
    with secured_cluster(tmp_path_factory.mktemp("logins"), config=config) as running:
        running.create_topic("logs")
        running.set_password("zoë", PASSWORD)
        running.add_acls(acl("zoë", "WRITE", "topic:logs"))
        yield running


def basic(user, password):
    return [("authorization", "Basic " + b64encode(f"{user}:{password}".encode()).decode())]


def send(secured, path, body, headers=(), method="POST"):
    with closing(HTTPConnection(secured.addresses[0], timeout=TIMEOUT_S)) as connection:
        fields = {"content-type": "application/json", **dict(headers)}
        connection.request(method, path, None if body is None else json.dumps(body), fields)
        response = connection.getresponse()
        return response, json.loads(response.read() or "{}")


def test_a_password_works_on_grpc_connect_and_otlp(secured):
    login = basic("zoë", PASSWORD)
    found = secured.client().security.DescribeCaller(WHO, login)
    assert (found.principal, found.method) == ("User:zoë", "password")
    assert send(secured, DESCRIBE_CALLER, {}, login)[1]["principal"] == "User:zoë"
    assert send(secured, "/v1/logs", EXPORT, login)[0].status == 200


@pytest.mark.parametrize("user", ["zoë", "unknown", "millstream-admin"])
def test_a_wrong_password_fails_instead_of_being_anonymous(secured, user):
    login, message = basic(user, "wrong"), "the user name or the password is wrong"
    error = error_from(lambda: secured.client().security.DescribeCaller(WHO, login))
    assert (error.reason, error.message) == (Reason.UNAUTHENTICATED, message)
    for path, request in ((DESCRIBE_CALLER, {}), ("/v1/logs", EXPORT)):
        response, body = send(secured, path, request, login)
        assert (response.status, response.headers["www-authenticate"]) == (401, "Bearer")
        assert body["message"] == message


def test_a_client_without_credentials_is_anonymous_in_optional_mode(secured):
    assert secured.client().security.DescribeCaller(WHO).principal == "User:ANONYMOUS"
    response, _ = send(secured, "/v1/logs", EXPORT)
    assert (response.status, response.headers["www-authenticate"]) == (403, None)


def test_a_preflight_allows_the_authorization_header(secured):
    asked = {"origin": ORIGIN, "access-control-request-headers": "authorization,content-type"}
    response, _ = send(secured, DESCRIBE_CALLER, None, asked, "OPTIONS")
    assert response.status == 204
    assert response.headers["access-control-allow-headers"] == "authorization,content-type"


def subscribe(secured, user, password):
    secured.set_password(user, password)
    secured.add_acls(acl(user, "READ", "topic:logs"))
    record = broker.PublishRecord(value=b"line")
    secured.admin.broker.Publish(broker.PublishRequest(topic="logs", records=[record]))
    request = broker.SubscribeRequest(topic="logs", start=broker.Position(earliest=True))
    responses = secured.client().broker.Subscribe(request, basic(user, password))
    assert next(responses).records
    return responses


def test_setting_the_same_password_keeps_a_stream_and_deleting_it_does_not(secured):
    kept, ended = subscribe(secured, "kept", PASSWORD), subscribe(secured, "deleted", PASSWORD)
    secured.set_password("kept", PASSWORD)
    secured.admin.security.DeleteUser(pb.DeleteUserRequest(name="deleted"))
    assert error_from(lambda: list(ended)).reason is Reason.UNAUTHENTICATED
    record = broker.PublishRecord(value=b"later")
    secured.admin.broker.Publish(broker.PublishRequest(topic="logs", records=[record]))
    assert any(record.value == b"later" for response in kept for record in response.records)
    kept.cancel()


def test_a_stream_can_resume_after_a_kafka_tool_has_salted_the_same_password_again(secured):
    responses = subscribe(secured, "salted", PASSWORD)
    request = pb.AlterUserRequest(name="salted")
    request.salted_passwords.add(
        mechanism=pb.SCRAM_MECHANISM_SHA_256,
        iterations=4096,
        salt=b"new",
        salted_password=hashlib.pbkdf2_hmac("sha256", PASSWORD.encode(), b"new", 4096),
    )
    secured.admin.security.AlterUser(request)
    assert error_from(lambda: list(responses)).reason is Reason.UNAVAILABLE
    assert secured.client().security.DescribeCaller(WHO, basic("salted", PASSWORD))


def test_a_changed_password_ends_an_open_stream(secured):
    client, responses = secured.client(), subscribe(secured, "reader", "old")
    assert error_from(lambda: client.security.DescribeCaller(WHO, basic("reader", "new")))
    secured.set_password("reader", "new")
    error = error_from(lambda: list(responses))
    assert error.message == "the password was changed or deleted: call again"
    assert error_from(lambda: client.security.DescribeCaller(WHO, basic("reader", "old")))
    assert client.security.DescribeCaller(WHO, basic("reader", "new")).principal == "User:reader"


def test_a_user_name_with_a_colon_cannot_have_a_password(secured):
    error = error_from(lambda: secured.set_password("team:app", PASSWORD))
    assert error.reason is Reason.INVALID_REQUEST
    assert "colon" in error.message
