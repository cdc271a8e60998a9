"""Credentials and denials in the Go, TypeScript and Java SDKs."""

import uuid
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization

from millstream.v1 import broker_service_pb2 as broker
from millstream.v1 import security_service_pb2 as pb
from tests.fakes.certificate_authority import Authority
from tests.sdks.driver import DriverError, poll_until, record, values
from tests.sdks.languages import LANGUAGES
from tests.security.secured import acl, secured_cluster

pytestmark = pytest.mark.parametrize("language", sorted(set(LANGUAGES) - {"python"}), indirect=True)
PASSWORD = " pä:ss with spaces "


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    config = {"offsets.topic.num.partitions": 1}
    with secured_cluster(tmp_path_factory.mktemp("secured"), config=config) as running:
        yield running


@pytest.fixture
def driver(pool, secured, language):
    with pool.lend(language, secured.addresses[0]) as lent:
        yield lent


@pytest.fixture
def name(secured):
    """The name of a new topic, which is also used for a user and a group."""
    return secured.create_topic(uuid.uuid4().hex).name


def minimal_token(secured, name):
    topic = f"topic:{name}"
    return secured.token(name, ("WRITE", topic), ("READ", topic), ("READ", f"group:{name}"))


def topic_acls(name):
    return [acl(name, operation, f"topic:{name}") for operation in ("READ", "WRITE")]


def denial_of(error):
    return error.get("operation"), error.get("resourceType"), error.get("resource")


class DeniedConsumer:
    """Polls a driver, and collects the errors with one reason instead of raising them."""

    def __init__(self, driver, reason="PERMISSION_DENIED"):
        self._driver = driver
        self._reason = reason
        self.records, self.assignment = driver.records, driver.assignment
        self.errors = []

    def poll(self):
        try:
            self._driver.poll()
        except DriverError as refusal:
            if refusal.args[0]["reason"] != self._reason:
                raise
            self.errors.append(refusal.args[0])

    def await_denial(self, *denial):
        poll_until(lambda: denial in map(denial_of, self.errors), self)

    def await_value(self, value):
        poll_until(lambda: value in values(self.records), self)


def publish(secured, topic, value):
    records = [broker.PublishRecord(value=value)]
    secured.admin.broker.Publish(broker.PublishRequest(topic=topic, records=records))


def send_error(driver, topic, **keys):
    try:
        driver.producer(**keys).send([record(topic, b"line")])
    except DriverError as refusal:  # some clients connect when they are created
        return refusal.args[0]
    return driver.flush()[0]["error"]


def read_error(driver, topic, **keys):
    with pytest.raises(DriverError) as refusal:
        driver.consumer(topic, **keys).read(1)
    return refusal.value.args[0]


@pytest.mark.full
def test_a_token_with_minimal_acls_produces_and_consumes(secured, driver, name):
    token = minimal_token(secured, name)
    driver.producer(token=token).deliver([record(name, b"line")])
    assert values(driver.consumer(name, token=token, group_id=name).read(1)) == [b"line"]
    driver.ask("commit")


@pytest.mark.full
def test_only_the_exact_password_logs_in(secured, driver, name):
    secured.set_password(name, PASSWORD)
    secured.add_acls(*topic_acls(name))
    driver.producer(username=name, password=PASSWORD).deliver([record(name, b"line")])
    assert values(driver.consumer(name, username=name, password=PASSWORD).read(1)) == [b"line"]
    driver.ask("close")
    error = send_error(driver, name, username=name, password=PASSWORD.strip())
    assert error["reason"] == "UNAUTHENTICATED"


@pytest.mark.full
def test_clients_continue_when_the_callback_replaces_a_token(secured, driver, name, tmp_path):
    old, path = minimal_token(secured, name), tmp_path / "token"
    path.write_text(old)
    driver.producer(token_file=path).deliver([record(name, b"before")])
    assert values(driver.consumer(name, token_file=path, group_id=name).read(1)) == [b"before"]
    path.write_text(secured.token(name))
    secured.admin.security.RevokeToken(pb.RevokeTokenRequest(token_id=old))
    for _ in range(20):  # open streams end at the node's next check
        driver.poll()
    driver.deliver([record(name, b"after")])
    assert values(driver.read(1)) == [b"after"]
    driver.ask("commit")


@pytest.mark.full
def test_a_consumer_reports_a_lost_permission_and_continues_after_a_grant(secured, driver, name):
    token = minimal_token(secured, name)
    driver.producer(token=token).deliver([record(name, b"before")])
    driver.consumer(name, token=token).read(1)
    secured.remove_acls(pb.Acl(principal=f"User:{name}", operation="ACL_OPERATION_READ"))
    with pytest.raises(DriverError, match="PERMISSION_DENIED"):
        driver.read(1)
    driver.deliver([record(name, b"after")])
    secured.add_acls(*topic_acls(name))
    poll_until(lambda: driver.records, DeniedConsumer(driver))
    assert values(driver.records) == [b"after"]


@pytest.mark.full
def test_clients_lose_and_repeat_nothing_when_a_topic_is_hidden_and_returns(secured, driver, name):
    """A watch reports a forbidden topic as missing, but it returns with its id and its log."""
    token = minimal_token(secured, name)
    driver.producer(token=token).deliver([record(name, b"before")])
    driver.consumer(name, token=token).read(1)

    secured.remove_acls(pb.Acl(principal=f"User:{name}"))
    consumer = DeniedConsumer(driver)
    consumer.await_denial("DESCRIBE", "topic", name)
    driver.send([record(name, b"denied")])
    assert driver.flush()[0]["error"]["reason"] == "PERMISSION_DENIED"
    publish(secured, name, b"hidden")

    secured.add_acls(*topic_acls(name))
    assert driver.deliver([record(name, b"after")])[0]["offset"] == 2
    consumer.await_value(b"after")
    assert values(driver.records) == [b"hidden", b"after"]


@pytest.mark.parametrize(("kind", "expires"), [("group", False), ("topic", True)])
@pytest.mark.full
def test_a_member_reports_a_denial_and_continues_after_a_grant(
    secured, driver, name, kind, expires
):
    publish(secured, name, b"before")
    keys = {"group_id": name, "session_timeout_ms": 3000 if expires else 30_000}
    driver.consumer(name, token=minimal_token(secured, name), **keys).read(1)
    driver.ask("commit")

    resource_type = f"ACL_RESOURCE_TYPE_{kind.upper()}"
    secured.remove_acls(pb.Acl(principal=f"User:{name}", resource_type=resource_type))
    consumer = DeniedConsumer(driver)
    consumer.await_denial("READ", kind, name)
    if expires:
        poll_until(lambda: not driver.assignment, consumer)
    publish(secured, name, b"after")

    secured.add_acls(acl(name, "READ", f"{kind}:{name}"))
    consumer.await_value(b"after")
    assert values(driver.records) == [b"after"]
    driver.ask("commit")


@pytest.mark.parametrize("in_group", [False, True])
@pytest.mark.full
def test_a_consumer_reads_its_other_topics_while_one_is_forbidden(secured, driver, name, in_group):
    other = secured.create_topic(f"{name}-other").name
    secured.add_acls(acl(name, "READ", f"topic:{other}"))
    publish(secured, other, b"before")
    keys = {"group_id": name, "enable_auto_commit": "true"} if in_group else {}
    driver.consumer(name, other, token=minimal_token(secured, name), **keys).read(1)
    if in_group:
        driver.ask("commit")

    secured.remove_acls(pb.Acl(principal=f"User:{name}", resource_name=other))
    consumer = DeniedConsumer(driver)
    consumer.await_denial("READ" if in_group else "DESCRIBE", "topic", other)
    publish(secured, other, b"forbidden")
    publish(secured, name, b"permitted")
    consumer.await_value(b"permitted")
    if in_group:
        poll_until(lambda: driver.assignment == {(name, 0)}, consumer)
        driver.ask("commit")

    secured.add_acls(acl(name, "READ", f"topic:{other}"))
    consumer.await_value(b"forbidden")
    assert values(driver.records) == [b"permitted", b"forbidden"]


@pytest.mark.parametrize("in_group", [False, True])
@pytest.mark.full
def test_clients_continue_after_a_failed_login_and_a_failed_callback(
    secured, driver, name, tmp_path, in_group
):
    old, path = minimal_token(secured, name), tmp_path / "token"
    path.write_text(old)
    driver.producer(token_file=path).deliver([record(name, b"before")])
    driver.consumer(name, token_file=path, **({"group_id": name} if in_group else {})).read(1)
    if in_group:
        driver.ask("commit")

    secured.admin.security.RevokeToken(pb.RevokeTokenRequest(token_id=old))
    consumer = DeniedConsumer(driver, "UNAUTHENTICATED")
    poll_until(lambda: consumer.errors, consumer)
    path.unlink()
    poll_until(lambda: "callback failed" in consumer.errors[-1]["message"].lower(), consumer)
    driver.send([record(name, b"rejected")])
    assert driver.flush()[0]["error"]["reason"] == "UNAUTHENTICATED"

    def is_delivered():
        driver.send([record(name, b"after")])
        return "error" not in driver.flush()[0]

    path.write_text(secured.token(name))
    poll_until(is_delivered, consumer)
    consumer.await_value(b"after")
    assert values(driver.records) == [b"after"]


@pytest.mark.parametrize("error_of", [send_error, read_error])
def test_a_wrong_token_is_reported_but_not_shown(driver, name, error_of):
    """CVE-2019-12399: Kafka Connect revealed secrets in its responses."""
    error = error_of(driver, name, token="wrong-secret")
    assert error["reason"] == "UNAUTHENTICATED"
    assert "wrong-secret" not in error["message"]


@pytest.mark.full
def test_a_failing_token_callback_is_reported(driver, name, tmp_path):
    error = send_error(driver, name, token_file=tmp_path / "missing")
    assert error["reason"] == "UNAUTHENTICATED"
    assert "callback failed" in error["message"].lower()
    assert "missing" not in error["message"], "the text of the callback's error may be a secret"


@pytest.mark.parametrize("visible", [False, True])
@pytest.mark.parametrize(("error_of", "operation"), [(send_error, "WRITE"), (read_error, "READ")])
@pytest.mark.full
def test_a_denial_names_the_principal_operation_and_topic(
    secured, driver, language, name, error_of, operation, visible
):
    # Without WRITE on any topic, the request for a producer id would be denied first.
    token = secured.token(
        name, ("WRITE", "topic:other"), *[("DESCRIBE", f"topic:{name}")] * visible
    )
    error = error_of(driver, name, token=token)
    assert error["reason"] == "PERMISSION_DENIED"
    assert denial_of(error) == (operation if visible else "DESCRIBE", "topic", name)
    # Go uses Produce and Fetch, whose results for single partitions have no ErrorInfo.
    assert error["principal"] == ("" if language == "go" and visible else f"User:{name}")
    assert f"User:{name}" in error["message"]


@pytest.mark.full
def test_an_encrypted_private_key_is_named_as_the_cause(driver, tmp_path):
    settings = Authority(tmp_path).client()
    path, formats = Path(settings["ssl.key.location"]), serialization.PrivateFormat
    key = serialization.load_pem_private_key(path.read_bytes(), None)
    encryption = serialization.BestAvailableEncryption(b"phrase")
    for key_format in (formats.PKCS8, formats.TraditionalOpenSSL):
        path.write_bytes(key.private_bytes(serialization.Encoding.PEM, key_format, encryption))
        with pytest.raises(DriverError, match="is encrypted, and keys with a passphrase"):
            driver.producer(**settings)
