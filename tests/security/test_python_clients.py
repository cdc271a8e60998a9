"""The Python clients log in, report denials, and recover without losing records."""

import asyncio
import logging
import subprocess
import sys
import threading
import time
from contextlib import ExitStack, closing

import grpc
import pytest

import millstream
from millstream import (
    Admin,
    AsyncProducer,
    Consumer,
    PermissionDeniedError,
    Producer,
    RebalanceListener,
    TopicPartition,
    UnauthenticatedError,
)
from millstream._client.authenticator import Authenticator
from millstream.compat import confluent
from millstream.logging import MillstreamHandler
from millstream.logging.delivery import Delivery
from millstream.logging.line import Line
from millstream.logging.problem_reporter import ProblemReporter
from millstream.testing import Cluster
from millstream.v1 import security_service_pb2 as pb
from millstream_server.cli.main import main
from tests.fakes.certificate_authority import Authority
from tests.fakes.first_attempt import await_first_attempt
from tests.fakes.reading import read
from tests.security.secured import TIMEOUT_S, acl, secured_cluster
from tests.waiting import wait_until


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("secured"), brokers=2) as running:
        yield running


@pytest.fixture(autouse=True)
def short_pauses(monkeypatch):
    for module in ("_consumer.denials", "_fetch.fetcher", "_group.session", "logging.shipper"):
        monkeypatch.setattr(f"millstream.{module}.DENIAL_PAUSE_MS", 200)
    monkeypatch.setattr("millstream._group.session._EXCLUSION_MS", 300)


def settings(secured, **more):
    return {"bootstrap_servers": secured.cluster.bootstrap_servers, **more}


def write(secured, topic, *values):
    with Producer(**settings(secured, token=secured.admin_token)) as producer:
        for value in values:
            producer.send_and_wait(topic, value)


def stored(secured, topic):
    hits = millstream.search([topic], "", **settings(secured, token=secured.admin_token))
    return sorted(hit.value.decode() for hit in hits)


def issue(secured, user, lifetime_ms=0):
    request = pb.CreateTokenRequest(user=user, lifetime_ms=lifetime_ms)
    return secured.admin.security.CreateToken(request)


def revoke(secured, issued):
    secured.admin.security.RevokeToken(pb.RevokeTokenRequest(token_id=issued.token.token_id))


def error_of_send(producer, topic, value="line"):
    try:
        producer.send_and_wait(topic, value)
    except PermissionDeniedError as error:
        return error
    return None


class Polls:
    """Collects the values and the denials of a consumer."""

    def __init__(self, consumer):
        self._consumer = consumer
        self.values, self.errors = [], []

    def until(self, condition):
        wait_until(lambda: self._poll() or condition())

    def _poll(self):
        try:
            self.values += [one.value.decode() for one in self._consumer.consume(10, 0.05)]
        except PermissionDeniedError as error:
            self.errors.append(error)


class ExpiringTokens:
    """The token callback of one client. Its tokens expire only when the test advances the clock of
    the nodes, whatever expiry it reports."""

    def __init__(self, secured, user, reports_expiry):
        self._secured, self._user, self._reports_expiry = secured, user, reports_expiry
        self.lifetime_s = 3600
        # The lifetime of each token, by its header.
        self.issued, self.threads = {}, set()

    def __call__(self):
        self.threads.add(threading.current_thread().name)
        lifetime_s = self.lifetime_s
        secret = issue(self._secured, self._user, 1000 * lifetime_s).secret
        self.issued[f"Bearer {secret}"] = lifetime_s
        return (secret, time.time() + 1) if self._reports_expiry else secret

    def is_current_among(self, headers):
        return any(self.issued.get(header) == self.lifetime_s for header in list(headers))


@pytest.fixture
def accepted(monkeypatch):
    """The authorization headers of the calls that nodes have accepted."""
    headers, on_response = set(), Authenticator._on_response

    def record(authenticator, address, credential, code, reason):
        trailers = on_response(authenticator, address, credential, code, reason)
        if code is grpc.StatusCode.OK:
            headers.add(credential.header)
        return trailers

    monkeypatch.setattr(Authenticator, "_on_response", record)
    return headers


class Rebalances(RebalanceListener):
    def __init__(self):
        self.events = []

    def on_assign(self, partitions):
        self.events.append("assigned")

    def on_revoke(self, partitions):
        self.events.append("revoked")

    def on_lost(self, partitions):
        self.events.append("lost")


@pytest.mark.parametrize(
    "credentials", [{}, {"token": "wrong"}, {"token_callback": lambda: "wrong"}]
)
def test_wrong_credentials_fail_without_a_timeout(secured, credentials):
    options = settings(secured, default_api_timeout_ms=10**8, **credentials)
    for connect in (
        lambda: Admin(**options),
        lambda: Producer(**options),
        lambda: list(millstream.search(["any"], "", **options)),
    ):
        with pytest.raises(UnauthenticatedError) as caught:
            connect()
        assert not caught.value.retriable
    with closing(Consumer("any", **options)) as consumer, pytest.raises(UnauthenticatedError):
        consumer.poll(TIMEOUT_S)


def test_a_password_works_under_kafkas_names(secured):
    secured.set_password("paula", "pass: wörd 12345")
    config = {
        "bootstrap.servers": secured.cluster.bootstrap_servers,
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "paula",
        "sasl.password": "pass: wörd 12345",
    }
    assert confluent.AdminClient(config).list_topics().topics == {}
    with pytest.raises(UnauthenticatedError):
        Admin({**config, "sasl.password": "wrong"})


def test_a_token_works_over_tls_without_a_client_certificate(tmp_path):
    authority, path = Authority(tmp_path), tmp_path / "admin.token"
    path.write_text("a" * 32)
    config = {"authentication.mode": "required", "admin.token.file": str(path)}
    config["tls.client.auth"] = "optional"
    tls = {"security_protocol": "SASL_SSL", "ssl_ca_location": str(authority.ca)}
    with (
        Cluster(config=config | authority.node("test", 1)) as cluster,
        Producer(bootstrap_servers=cluster.bootstrap_servers, token_file=path, **tls) as producer,
    ):
        producer.send_and_wait("encrypted", "line")
        assert cluster.leader("encrypted") == 1


def test_a_failed_tls_connection_names_the_setting(secured, tmp_path, monkeypatch):
    await_first_attempt(monkeypatch)

    def setting_of(**options):
        with pytest.raises(millstream.UnavailableError) as caught:
            Admin(security_protocol="SSL", default_api_timeout_ms=1000, **options)
        return caught.value.details["setting"]

    assert setting_of(**settings(secured)) == "security.protocol"
    authority = Authority(tmp_path)
    with Cluster(config=authority.node("test", 1)) as cluster:
        at = {"bootstrap_servers": cluster.bootstrap_servers}
        assert setting_of(ssl_ca_location=str(authority.ca), **at) == "ssl.certificate.location"
        for issuer, expired in ((authority, True), (Authority(tmp_path / "foreign"), False)):
            certificate, key = map(str, issuer.issue("rejected", expired=expired))
            files = {"ssl_certificate_location": certificate, "ssl_key_location": key}
            found = setting_of(ssl_ca_location=str(authority.ca), **files, **at)
            assert found == "ssl.certificate.location"
        delivery = Delivery("logs", {"security_protocol": "SSL", **at}, ProblemReporter())
        with closing(delivery):
            delivery.begin([Line(b"line", b"", 0)])
            delivery.advance()
            assert "set ssl.ca.location" in str(delivery.cause)


def test_a_producer_reports_denials_and_recovers_after_a_grant(secured):
    for name in ("p.allowed", "p.visible", "p.hidden"):
        secured.create_topic(name)
    token = secured.token("writer", ("DESCRIBE", "topic:p.visible"))
    with Producer(**settings(secured, token=token)) as producer:
        assert error_of_send(producer, "p.visible").operation == "IDEMPOTENT_WRITE"
        secured.add_acls(acl("writer", "WRITE", "topic:p.allowed"))
        wait_until(lambda: error_of_send(producer, "p.allowed") is None)
        for name, operation in (("p.visible", "WRITE"), ("p.hidden", "DESCRIBE")):
            error = error_of_send(producer, name)
            assert (error.principal, error.operation) == ("User:writer", operation)
            assert (error.resource_type, error.resource) == ("topic", name)
            assert "WRITE" in error.message
            assert PermissionDeniedError(error.message).operation == operation
        producer.send_and_wait("p.allowed", "line")
        secured.add_acls(acl("writer", "WRITE", "topic:p.*"))
        wait_until(lambda: error_of_send(producer, "p.hidden") is None)
        wait_until(lambda: error_of_send(producer, "p.visible") is None)


def test_records_after_a_regained_permission_are_not_taken_for_duplicates(secured):
    secured.create_topic("regained")
    rule = acl("regainer", "WRITE", "topic:regained")
    secured.add_acls(rule)
    with Producer(**settings(secured, token=secured.token("regainer"))) as producer:
        producer.send_and_wait("regained", "before")
        secured.remove_acls(rule)
        wait_until(lambda: "regained" not in producer._accumulator.topics)
        assert error_of_send(producer, "regained").resource == "regained"
        secured.add_acls(rule)
        wait_until(lambda: error_of_send(producer, "regained", "after") is None)
    assert stored(secured, "regained") == ["after", "before"]


def test_buffered_records_of_a_topic_that_becomes_forbidden_fail_as_denied(secured):
    secured.create_topic("buffered")
    token = secured.token("bufferer", ("WRITE", "topic:buffered"))
    with Producer(**settings(secured, token=token, linger_ms=60_000)) as producer:
        producer.send("buffered", "first")
        producer.flush()
        receipt = producer.send("buffered", "second")
        secured.remove_acls(pb.Acl(principal="User:bufferer"))
        assert receipt.exception(TIMEOUT_S).resource == "buffered"


@pytest.mark.parametrize("mode", ["all", "assigned", "group"])
def test_a_consumer_reads_its_other_topics_while_one_is_forbidden(secured, mode):
    good, bad = f"{mode}.good", f"{mode}.bad"
    write(secured, good, "good 1")
    write(secured, bad, "bad 1")
    token = secured.token(mode, ("READ", f"topic:{good}"), ("READ", f"group:{mode}"))
    options = settings(secured, token=token, auto_offset_reset="earliest")
    rule = acl(mode, "READ", f"topic:{bad}")
    with Consumer(group_id=mode if mode == "group" else "", **options) as consumer:
        if mode == "assigned":
            consumer.assign([TopicPartition(good, 0), TopicPartition(bad, 0)])
        else:
            consumer.subscribe([good, bad])
        polls = Polls(consumer)
        polls.until(lambda: polls.values and polls.errors)
        assert polls.values == ["good 1"]
        assert (polls.errors[0].principal, polls.errors[0].resource) == (f"User:{mode}", bad)

        secured.add_acls(rule)
        polls.until(lambda: "bad 1" in polls.values)
        if mode == "group":
            consumer.commit()
        secured.remove_acls(rule)
        polls.errors.clear()
        polls.until(lambda: polls.errors)
        write(secured, bad, "bad 2")
        write(secured, good, "good 2")
        polls.until(lambda: "good 2" in polls.values)
        secured.add_acls(rule)
        polls.until(lambda: "bad 2" in polls.values)
        assert sorted(polls.values) == ["bad 1", "bad 2", "good 1", "good 2"]


def test_a_member_joins_once_its_group_is_allowed(secured):
    write(secured, "joined", "line")
    token = secured.token("joiner", ("READ", "topic:joined"))
    options = settings(secured, token=token, auto_offset_reset="earliest")
    with Consumer("joined", group_id="late", **options) as consumer:
        polls = Polls(consumer)
        polls.until(lambda: polls.errors)
        assert (polls.errors[0].resource_type, polls.errors[0].resource) == ("group", "late")
        assert "needs READ" in polls.errors[0].message
        assert PermissionDeniedError(polls.errors[0].message).resource == "late"
        secured.add_acls(acl("joiner", "READ", "group:late"))
        polls.until(lambda: polls.values)


def test_running_clients_work_again_when_the_token_file_is_replaced(secured, tmp_path):
    write(secured, "rotated", "first")
    secured.add_acls(*(acl("rotor", one, "topic:rotated") for one in ("READ", "WRITE")))
    issued, path = issue(secured, "rotor"), tmp_path / "token"
    path.write_text(f"{issued.secret}\n")
    options = settings(secured, token_file=path)
    with (
        Producer(**options) as producer,
        Consumer("rotated", auto_offset_reset="earliest", **options) as consumer,
    ):
        assert read(consumer, 1) == ["first"]
        revoke(secured, issued)
        polls = Polls(consumer)
        polls.until(lambda: polls.errors)
        assert isinstance(polls.errors[0], UnauthenticatedError)
        wait_until(lambda: isinstance(error_of_send(producer, "rotated"), UnauthenticatedError))
        path.write_text(issue(secured, "rotor").secret)
        wait_until(lambda: error_of_send(producer, "rotated", "second") is None)
        polls.until(lambda: "second" in polls.values)


@pytest.mark.parametrize("reports_expiry", [True, False])
def test_expiring_tokens_cause_no_loss_no_duplicate_and_no_rebalance(
    tmp_path, accepted, reports_expiry
):
    name, rebalances, receipts = "expiring", Rebalances(), []
    with ExitStack() as stack:
        secured = stack.enter_context(secured_cluster(tmp_path, brokers=2))
        secured.create_topic(name, partitions=2)
        secured.add_acls(acl(name, "ALL", f"topic:{name}"), acl(name, "READ", f"group:{name}"))
        callbacks = [ExpiringTokens(secured, name, reports_expiry) for _ in range(2)]
        writing, reading = (settings(secured, token_callback=one) for one in callbacks)
        producer = stack.enter_context(Producer(**writing))
        consumer = Consumer(group_id=name, auto_offset_reset="earliest", **reading)
        stack.enter_context(consumer).subscribe([name], listener=rebalances)
        polls = Polls(consumer)

        def send():
            receipts.append(producer.send(name, str(len(receipts)), partition=len(receipts) % 2))
            return True

        polls.until(lambda: send() and polls.values)
        for lifetime_s in (3600, 7200):
            for one in callbacks:
                one.lifetime_s = 2 * lifetime_s
            if reports_expiry:  # the clients renew their tokens before a node rejects them
                polls.until(
                    lambda: send() and all(one.is_current_among(one.issued) for one in callbacks)
                )
            accepted.clear()
            secured.cluster.advance(lifetime_s)
            polls.until(lambda: send() and all(one.is_current_among(accepted) for one in callbacks))
        assert not any(receipt.exception(TIMEOUT_S) for receipt in receipts)
        polls.until(lambda: len(polls.values) >= len(receipts))
        assert sorted(map(int, polls.values)) == list(range(len(receipts)))
        assert (polls.errors, rebalances.events) == ([], ["assigned"])
    assert [one.threads for one in callbacks] == [{"millstream-token"}] * 2


async def test_a_tail_continues_with_the_next_token_of_an_async_callback(secured):
    await asyncio.to_thread(write, secured, "tailed", "first")
    secured.add_acls(acl("tailer", "ALL", "topic:tailed"))
    issued = []

    async def callback():
        issued.append(await asyncio.to_thread(issue, secured, "tailer"))
        return issued[-1].secret

    options = settings(secured, token_callback=callback)
    async with millstream.async_search(["tailed"], "", follow=True, since=0, **options) as tail:
        hits = aiter(tail)
        assert (await anext(hits)).value == b"first"
        await asyncio.to_thread(revoke, secured, issued[0])
        await asyncio.to_thread(wait_until, lambda: len(issued) > 1)
        async with AsyncProducer(**options) as producer:
            await producer.send_and_wait("tailed", "second")
        assert (await anext(hits)).value == b"second"
        await hits.aclose()


def test_a_failing_callback_is_reported_without_its_message_and_retried(
    secured, caplog, monkeypatch
):
    """Kafka showed secrets in its responses (CVE-2019-12399)."""
    results = [ValueError("client_secret=hunter2"), None, secured.admin_token]

    def callback():
        if isinstance(result := results.pop(0), Exception):
            raise result
        return result

    with Admin(**settings(secured, token_callback=callback)) as admin:
        admin.describe_cluster()
    assert "token_callback raised ValueError at" in caplog.text
    assert "token_callback must return a string" in caplog.text
    assert "hunter2" not in caplog.text
    await_first_attempt(monkeypatch)
    with pytest.raises(UnauthenticatedError, match="raised IndexError"):
        Admin(**settings(secured, token_callback=callback, default_api_timeout_ms=500))


def test_oauth_cb_and_kafkas_error_codes(secured):
    token = secured.token("confluent")
    config = {
        "bootstrap.servers": secured.cluster.bootstrap_servers,
        "sasl.mechanisms": "OAUTHBEARER",
        "sasl.oauthbearer.config": token,
        "oauth_cb": lambda given: (given, time.time() + 600, "confluent", {}),
    }
    with confluent.Producer(config) as producer, pytest.raises(confluent.KafkaException) as caught:
        producer.produce("forbidden", b"line")
    assert caught.value.args[0].code() == confluent.KafkaError.TOPIC_AUTHORIZATION_FAILED


def test_the_test_cluster_finds_a_leader_without_credentials(secured):
    secured.create_topic("led")
    assert secured.cluster.leader("led") in (2, 3)
    with pytest.raises(millstream.UnknownTopicError):
        secured.cluster.leader("absent")


@pytest.mark.parametrize("spools", [False, True])
def test_the_handler_keeps_lines_until_it_may_write(secured, tmp_path, caplog, spools):
    name = f"handler-{spools}"
    secured.create_topic(name)
    path, token = tmp_path / "token", secured.token(name)
    path.write_text("wrong")
    spool = tmp_path / "spool" if spools else None
    with closing(MillstreamHandler(name, spool=spool, **settings(secured, token_file=path))) as to:
        to.setFormatter(logging.Formatter())
        to.handle(logging.makeLogRecord({"msg": "first"}))
        wait_until(lambda: "UNAUTHENTICATED" in caplog.text)
        path.write_text(token)
        to.handle(logging.makeLogRecord({"msg": "second"}))
        delivery = next(iter(to._shippers.values()))._delivery
        wait_until(lambda: getattr(delivery.error, "code", "") == "PERMISSION_DENIED")
        files = [one for one in tmp_path.glob("spool/**/*") if one.is_file()]
        assert not any(token.encode() in one.read_bytes() for one in files)
        secured.add_acls(acl(name, "WRITE", f"topic:{name}"))
        wait_until(lambda: stored(secured, name) == ["first", "second"])


_FORKING = """
import logging, logging.config, os, sys, time

def token():
    time.sleep(1.2)  # longer than the handler waits for a connection
    return os.environ["TOKEN"]

handler = {
    "class": "millstream.logging.MillstreamHandler", "topic": "forked", "flush_timeout": 30,
    "bootstrap_servers": sys.argv[1], "token_callback": "ext://__main__.token", "formatter": "bare",
}
config = {"formatters": {"bare": {}}, "handlers": {"h": handler}, "root": {"handlers": ["h"]}}
logging.config.dictConfig({"version": 1, **config})
logging.error("parent")
if os.fork():
    os.wait()
else:
    logging.error("child")
"""


def test_the_handler_waits_for_a_slow_callback_in_a_forked_worker(secured, monkeypatch):
    secured.create_topic("forked")
    monkeypatch.setenv("TOKEN", secured.token("forker", ("WRITE", "topic:forked")))
    command = [sys.executable, "-c", _FORKING, secured.cluster.bootstrap_servers]
    subprocess.run(command, check=True, timeout=60)
    assert stored(secured, "forked") == ["child", "parent"]


@pytest.fixture
def run(secured, capsys, monkeypatch):
    def command(token, *arguments):
        monkeypatch.setenv("MILLSTREAM_TOKEN", token)
        code = main([*arguments, "-b", secured.cluster.bootstrap_servers])
        return code, *capsys.readouterr()

    return command


def test_commands_work_with_the_least_privilege(secured, run, tmp_path):
    secured.create_topic("cli.logs")
    writer = secured.token("cli-writer", ("WRITE", "topic:cli.*"))
    reader = secured.token("cli-reader", ("READ", "topic:cli.*"), ("READ", "group:cli"))
    (tmp_path / "lines").write_text("hello\n")
    (tmp_path / "token").write_text(writer)
    options = ("-f", str(tmp_path / "lines"), "--token-file", str(tmp_path / "token"))
    assert run("overridden", "produce", "cli.logs", *options)[0] == 0
    for arguments in (
        ("search", "cli.*", "hello"),
        ("consume", "cli.logs", "-e"),
        ("consume", "cli.logs", "-e", "-g", "cli"),
    ):
        code, out, err = run(reader, *arguments)
        assert code == 0
        assert "hello" in out, err
    assert run(secured.token("cli-monitor", ("DESCRIBE", "cluster")), "health")[0] == 0

    for token, arguments in (
        (reader, ("produce", "cli.logs", *options[:2])),
        (writer, ("consume", "cli.logs", "-e")),
        (writer, ("search", "cli.logs", "hello")),
        (writer, ("tail", "cli.logs")),
        (writer, ("topic", "delete", "cli.logs", "--yes")),
        (writer, ("cluster", "health")),
        (writer, ("health",)),
    ):
        code, out, err = run(token, *arguments)
        (line,) = (out + err).splitlines()
        assert code
        assert "does not have the permission" in line, line


def test_a_traceback_of_the_command_line_has_no_secret(run):
    code, out, err = run("hunter2", "topic", "list", "-vv")
    assert code
    assert "Traceback" in err
    assert "the token is unknown" in err
    assert "hunter2" not in out + err


def test_commands_name_the_user_when_a_pattern_matches_no_readable_topic(secured, run):
    secured.create_topic("written.logs")
    token = secured.token("only-writer", ("WRITE", "topic:written.*"))
    for command, pattern in (("search", "written.*"), ("consume", "other.*")):
        err = run(token, command, pattern)[2]
        assert f"no topic that User:only-writer may read matches '{pattern}'" in err
        assert "topic list" not in err


def test_tail_reports_a_forbidden_topic_once_and_later_continues_it(secured, monkeypatch):
    secured.create_topic("t.lost", partitions=2)
    for name in ("t.kept", "w.hidden"):
        secured.create_topic(name)
    write(secured, "t.lost", "first")
    token = secured.token("carol", ("READ", "topic:t.*"), ("WRITE", "topic:w.*"))
    monkeypatch.setenv("MILLSTREAM_TOKEN", token)
    denial = acl("carol", "ALL", "topic:t.lost", deny=True)
    command = [sys.executable, "-m", "millstream_server.cli", "tail", "t.*,w.*"]
    command += ["-b", secured.cluster.bootstrap_servers]
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, text=True, **pipes) as tail:
        try:
            assert "first" in tail.stdout.readline()
            assert "No topic that User:carol may read matches 'w.*'" in tail.stderr.readline()
            secured.add_acls(denial)
            assert tail.stderr.readline() == (
                "millstream: User:carol does not have the permission READ on topic 't.lost'; "
                "continuing without that topic\n"
            )
            write(secured, "t.lost", "withheld")
            write(secured, "t.kept", "second")
            assert "second" in tail.stdout.readline()
            secured.remove_acls(denial)
            assert "withheld" in tail.stdout.readline()
            assert tail.stderr.readline() == "millstream: t.lost may be read again\n"
        finally:
            tail.terminate()
        assert tail.communicate() == ("", "")
