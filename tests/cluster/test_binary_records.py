"""A mask that matches a binary record rejects only that record, however it is sent."""

import json
import logging
import socket
import subprocess
import sys
import uuid
from contextlib import ExitStack, closing
from dataclasses import replace
from http.client import HTTPConnection
from time import time_ns

import confluent_kafka
import grpc
import pytest
from kafka import KafkaProducer
from kafka.errors import InvalidRecordError

from millstream import (
    Admin,
    Consumer,
    DeadLetterError,
    NewTopic,
    OffsetOutOfRangeError,
    Policy,
    Producer,
    RejectedRecordError,
    Schema,
    TopicPartition,
)
from millstream.logging import MillstreamHandler
from millstream.record.schema_ids import prefix
from millstream.testing import Cluster
from millstream.v1 import broker_service_pb2 as pb
from millstream.v1.broker_service_pb2_grpc import BrokerServiceStub
from millstream_server.local_cluster import ReservedPorts
from millstream_server.runtime.rpc.errors import error_of
from tests.cluster import loki_pushes, test_otlp_http
from tests.cluster.restored import committed_values
from tests.cluster.uploads import post
from tests.fakes.schema_sources import field, record
from tests.kafka.single_node import single_node
from tests.queue_worker import fail_jobs
from tests.waiting import LIMIT_S, wait_until

AVRO = b"\0\0\0\0\1\x16bo@shop.org\x88\x0e"
LINES = ["first", "\x01 bo@shop.org", "last ann@example.org"]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(2) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def client(cluster):
    return {"bootstrap_servers": cluster.bootstrap_servers}


@pytest.fixture(scope="module")
def admin(client):
    with Admin(**client) as admin:
        yield admin


@pytest.fixture(params=[0, 1], ids=["one broker", "the other"])
def address(cluster, request):
    """One of the brokers forwards to the leader."""
    return cluster.bootstrap_servers.split(",")[request.param]


@pytest.fixture
def topic(admin):
    """A topic that is not a log topic, with the mask `emails`."""
    name = f"orders-{uuid.uuid4().hex[:8]}"
    admin.create_topics([NewTopic(name, 1, 1)])
    admin.wait_for_topics([name])
    admin.create_policy(Policy("emails", name, mask="email"))
    yield name
    admin.delete_policy("emails")


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """A node with Kafka's protocol, and its syslog port."""
    names = ["logs", "otlp-logs", "syslog", "orders"]
    with ReservedPorts() as reserved:
        [port] = reserved.take_all([0])
        folder = tmp_path_factory.mktemp("node")
        with single_node(folder, syslog_listener=f"127.0.0.1:{port}") as node:
            with Admin(bootstrap_servers=node.address) as admin:
                admin.create_topics([NewTopic(name, 1) for name in names])
                admin.create_policy(Policy("emails", names, mask="email"))
            yield node, port


def stored(client, topic):
    return list(committed_values(topic, **client).values())


def findings(admin):
    found = admin.describe_health().findings
    return {one.code: one.text for one in found if one.code.endswith("_BINARY")}


def run(client, *arguments, **options):
    command = [sys.executable, "-m", "millstream_server.cli", *arguments]
    command += ["-b", client["bootstrap_servers"]]
    return subprocess.run(command, capture_output=True, text=True, check=False, **options)


@pytest.mark.parametrize("is_idempotent", [True, False])
def test_only_the_receipt_of_the_rejected_record_fails(client, topic, is_idempotent):
    with Producer(enable_idempotence=is_idempotent, linger_ms=10_000, **client) as producer:
        receipts = producer.send_many(topic, [b"first", AVRO, b"last"])
        with pytest.raises(RejectedRecordError, match="1 record failed"):
            producer.flush()
    assert [(index, type(error)) for index, error in receipts.errors()] == [
        (1, RejectedRecordError)
    ]
    assert stored(client, topic) == [b"first", b"last"]


def test_a_rejected_record_aborts_its_transaction_and_the_next_one_commits(client, topic):
    with Producer(transactional_id=topic, **client) as producer:
        with pytest.raises(RejectedRecordError) as raised, producer.transaction():  # noqa: PT012
            producer.send(topic, b"stored before").result()
            producer.send_many(topic, [b"first", AVRO, b"last"])
        assert raised.value.abortable
        with producer.transaction():
            producer.send(topic, b"next")
    assert stored(client, topic) == [b"next"]


def test_publish_names_the_rejected_records_or_skips_them(client, topic, address):
    sent = [AVRO if number % 2 else b"%d" % number for number in range(200)]
    request = pb.PublishRequest(topic=topic, records=[{"value": value} for value in sent])
    with grpc.insecure_channel(address) as channel:
        publish = BrokerServiceStub(channel).Publish
        with pytest.raises(grpc.RpcError) as raised:
            publish(request)
        assert raised.value.code() == grpc.StatusCode.INVALID_ARGUMENT
        assert error_of(raised.value).metadata["rejected_records"].startswith("1,3,5,")
        request.skip_rejected_records = True
        entries = publish(request).records
        request.MergeFrom(pb.PublishRequest(producer_id=7, partition=0))
        with pytest.raises(grpc.RpcError, match="not for an idempotent producer"):
            publish(request)
    assert ["binary" in one.rejection for one in entries] == [value == AVRO for value in sent]
    assert [one.offset for one in entries if one.HasField("offset")] == list(range(100))
    assert stored(client, topic) == sent[::2]


def test_a_kafka_client_gets_an_error_that_names_the_record(node):
    config = {"bootstrap_servers": node[0].kafka_bootstrap, "linger_ms": 10_000}
    with closing(KafkaProducer(enable_idempotence=True, **config)) as producer:
        futures = [producer.send("orders", value) for value in (b"first", AVRO, b"last")]
        producer.flush()
        errors = [future.exception for future in futures]
        assert isinstance(errors[1], InvalidRecordError)
        assert ["emails matches a binary" in str(one) for one in errors] == [False, True, False]


def test_an_idempotent_kafka_producer_continues_after_a_rejected_batch(node):
    codes = []
    config = {"bootstrap.servers": node[0].kafka_bootstrap, "enable.idempotence": True}
    producer = confluent_kafka.Producer(config)
    for value in (b"first", AVRO, b"next"):
        producer.produce(
            "orders", value, on_delivery=lambda error, _: codes.append(error and error.code())
        )
        producer.flush(LIMIT_S)
    assert codes == [None, confluent_kafka.KafkaError.INVALID_RECORD, None]
    assert stored({"bootstrap_servers": node[0].address}, "orders") == [b"first", b"next"]


def test_http_lines_lose_only_the_rejected_line(admin, client, topic, address):
    _, response = post(address, f"topic={topic}", "\n".join(LINES))
    assert (response["stored"], response["rejected"]) == (2, 1)
    assert stored(client, topic) == [b"first", b"last MASKED-emails"]
    assert admin.describe_policy("emails").recent_rejected_records == 1


def test_the_rejected_lines_of_coinciding_requests_count_once(admin, address):
    tenant = uuid.uuid4().hex[:8]
    admin.create_topics([NewTopic(f"logs.{tenant}", 1, 1)])
    admin.wait_for_topics([f"logs.{tenant}"])
    headers = {"Content-Type": "application/json", "X-Scope-OrgID": tenant}
    with ExitStack() as stack:
        admin.create_policy(Policy("emails", f"logs.{tenant}", mask="email"))
        stack.callback(admin.delete_policy, "emails")
        connections = [
            stack.enter_context(closing(HTTPConnection(address, timeout=LIMIT_S))) for _ in range(8)
        ]
        for _ in range(3):
            for connection in connections:
                entries = [(time_ns(), "first"), (time_ns(), "\0\0\0\0\1\x16bo@shop.org")]
                body = loki_pushes.as_json(({"app": "shop"}, entries))
                connection.request("POST", "/loki/api/v1/push", body, headers)
            for connection in connections:
                assert b"emails matches a binary" in connection.getresponse().read()
        assert admin.describe_policy("emails").recent_rejected_records == 3 * len(connections)


def test_a_long_line_that_is_rejected_does_not_count_as_stored(admin, client, topic, address):
    admin.alter_configs({topic: {"max.message.bytes": "2048"}})
    body = f"first\n{LINES[1]} {'long ' * 1000}"
    _, response = post(address, f"topic={topic}", body)
    assert (response["stored"], response["rejected"]) == (1, 1)
    assert stored(client, topic) == [b"first"]


def push_to_loki(address, lines):
    body = loki_pushes.as_json(({"app": "shop"}, [(time_ns(), line, {}) for line in lines]))
    assert "emails matches a binary" in loki_pushes.push(address, body)[1]


def export_to_otlp(address, lines):
    """A line becomes JSON, but its service becomes the key."""
    kind = test_otlp_http.PROTOBUF
    body = b"".join(test_otlp_http.export(kind, line, line) for line in lines)
    assert test_otlp_http.post(address, kind, body)[0].status == 200


@pytest.mark.parametrize(("send", "topic"), [(push_to_loki, "logs"), (export_to_otlp, "otlp-logs")])
def test_a_receiver_loses_only_the_line_with_a_schemas_prefix(node, send, topic):
    send(node[0].address, ["first", "\0\0\0\0\1\x16bo@shop.org", "last ann@example.org"])
    first, last = stored({"bootstrap_servers": node[0].address}, topic)
    assert b"first" in first
    assert b"last MASKED-emails" in last


def test_a_syslog_message_with_stray_bytes_is_masked(node):
    client = {"bootstrap_servers": node[0].address}
    with socket.create_connection(("127.0.0.1", node[1]), LIMIT_S) as connection:
        connection.sendall(b"<14>\1 bo@shop.org\n")
    wait_until(lambda: stored(client, "syslog"), "the message")
    assert stored(client, "syslog") == [b"<14>\1 ***********"]


def test_the_logging_handler_loses_only_the_rejected_line(client, topic):
    handler = MillstreamHandler(topic=topic, **client)
    handler.setFormatter(logging.Formatter())
    for line in LINES:
        handler.handle(logging.makeLogRecord({"msg": line}))
    handler.close()
    *lines, notice = stored(client, topic)
    assert lines == [b"first", b"last MASKED-emails"]
    assert b"1 log lines are missing" in notice


def test_ship_reports_a_rejected_line_and_continues_after_it(client, topic, tmp_path):
    (log := tmp_path / "app.log").write_text("".join(f"{line}\n" for line in LINES))
    command = "ship", str(log), "--topic", topic, "--state-dir", str(tmp_path / "state")
    shipped = run(client, *command)
    assert shipped.returncode == 1
    assert "the policy emails matches a binary" in shipped.stderr
    assert "sent 2 records" in shipped.stderr
    assert run(client, *command).returncode == 0
    assert stored(client, topic) == [b"first", b"last MASKED-emails"]


def test_previews_and_health_report_rejected_and_passed_records(admin, client, topic):
    rejecting = admin.describe_policy("emails").policy
    passing = replace(rejecting, pass_binary=True)
    with Producer(**client) as producer:
        assert producer.send(topic, AVRO).exception()
        [(code, text)] = findings(admin).items()
        assert code == "POLICY_REJECTS_BINARY"
        assert text.startswith("the policy `emails` has rejected 1 binary record in the last 15")
        admin.apply_policies([passing])
        assert admin.describe_policy("emails").policy == passing
        producer.send_many(topic, [AVRO, AVRO, b"text"]).result()
    [(code, text)] = findings(admin).items()
    assert code == "POLICY_PASSES_BINARY"
    assert text == f"the policy `emails` {admin.describe_policy('emails').risks[0]}"
    assert "has passed 2 binary records" in text
    for policy, verb in ((rejecting, "reject"), (passing, "store")):
        trial = admin.test_policy(policy)
        assert (trial.affected_lines, trial.binary_records, trial.examples) == (2, 2, ())
        assert f"matches 2 binary records in `{topic}`. It would {verb} " in trial.warnings[0]
        trial = admin.test_policy(policy, lines=LINES)
        assert (trial.affected_lines, trial.binary_records, len(trial.examples)) == (2, 1, 1)
        assert f"matches 1 binary record. It would {verb} " in trial.warnings[0]
    assert stored(client, topic) == [AVRO, AVRO, b"text"]


def test_a_mask_of_a_field_previews_and_rejects_an_unregistered_schema(admin, client, topic):
    policy = Policy("emails", topic, mask_fields=["customer"])
    harmless = AVRO.replace(b"@", b"-")
    with Producer(**client) as producer:
        producer.send(topic, harmless).result()
        [warning, *_] = admin.test_policy(policy).warnings
        assert f"at least 1 binary record in `{topic}`. It would reject " in warning
        admin.apply_policies([policy])
        with pytest.raises(RejectedRecordError, match="schema is not registered"):
            producer.send(topic, harmless).result()
    assert stored(client, topic) == [harmless]


def test_an_erasure_removes_a_passed_record_and_changes_no_other(admin, client, topic):
    admin.apply_policies([Policy("emails", topic, mask="email", pass_binary=True)])
    harmless = AVRO.replace(b"@", b"-")
    with Producer(**client) as producer:
        producer.send_many(topic, [AVRO, harmless])
    run(client, "erase", topic, "secret=<email>", "--yes").check_returncode()
    assert stored(client, topic) == [harmless]


def test_the_command_line_and_a_cluster_file_choose_to_pass(admin, client, topic, tmp_path):
    def passes():
        return admin.describe_policy("emails").policy.pass_binary

    declared = {"name": "emails", "topics": topic, "mask": "email", "passBinary": True}
    (file := tmp_path / "cluster.yaml").write_text(json.dumps({"policies": [declared]}))
    run(client, "cluster", "apply", str(file), "--yes").check_returncode()
    assert passes()
    with Producer(**client) as producer:
        producer.send(topic, AVRO)
    printed = run(client, "policy", "alter", "emails", "--reject-binary").stderr
    assert "would match 1 of 1 line" in printed
    assert "matches 1 binary record" in printed
    assert not passes()
    assert run(client, "policy", "alter", "emails", "--pass-binary").returncode
    assert not passes()
    printed = run(client, "policy", "alter", "emails", "--pass-binary", "--yes").stderr
    assert printed.endswith("policy emails updated\n")


def test_a_rejected_dead_letter_is_withheld_and_a_retry_sends_its_original(admin, client, topic):
    admin.apply_policies([Policy("emails", f"{topic}.failed", mask="email")])
    with Producer(**client) as producer:
        for value in (AVRO, b"text", AVRO + b"\2"):
            producer.send(topic, value, key="k", headers={"trace": "7", "blob": b"\1"})
    fail_jobs(client, topic, topic, 3)
    first, text, last = admin.list_dead_letters(topic)
    assert (first.is_withheld, text.is_withheld, last.is_withheld) == (True, False, True)
    assert (first.record.key, first.record.value, first.headers) == (b"k", None, (("trace", b"7"),))
    assert first.error == "no mailbox [a mask has withheld the binary content]"
    assert admin.describe_queue(topic).depth == 0
    assert "POLICY_REJECTS_BINARY" in findings(admin)

    copy = admin.resend_record(*first.record[:3], validate_only=True)
    assert (copy.topic, copy.value, dict(copy.headers)["blob"]) == (topic, AVRO, b"\1")

    admin.retry_dead_letters(topic, limit=2)
    admin.delete_records({TopicPartition(topic, 0): 3})
    with pytest.raises(OffsetOutOfRangeError, match=f"its original {topic}:0@2 no longer exists"):
        admin.resend_record(*last.record[:3])
    with pytest.raises(DeadLetterError, match=f"its original {topic}:0@2 no longer exists"):
        admin.retry_dead_letters(topic)
    job, _ = fail_jobs(client, topic, topic, 2)
    assert (job.value, dict(job.headers)["blob"]) == (AVRO, b"\1")


def test_retries_that_stop_at_a_rejected_letter_send_no_later_letter_again(admin, client, topic):
    admin.apply_policies([Policy("emails", topic, mask="email", pass_binary=True)])
    with Producer(**client) as producer:
        producer.send_many(topic, [b"first", AVRO, b"last"])
    fail_jobs(client, topic, topic, 3)
    admin.apply_policies([Policy("emails", topic, mask="email")])
    with pytest.raises(DeadLetterError, match="sends 1 of the later letters again"):
        admin.retry_dead_letters(topic)
    with pytest.raises(DeadLetterError, match=r"--pass-binary`$"):
        admin.retry_dead_letters(topic)
    place = TopicPartition(topic, 0)
    with Consumer(**client) as consumer:
        assert consumer.end_offsets([place]) == {place: 5}


def test_a_mask_and_its_preview_understand_a_registered_schema(admin, client, topic, address):
    fields = [("password", "string"), ("photo", "bytes")]
    text = json.dumps(record("Login", *(field(*each) for each in fields)))
    start = prefix(admin.register_schema(f"{topic}-value", Schema(text)).version.id)
    with_password, with_photo = start + b"\x0ehunter2\0", start + b"\0\x16bo@shop.org"
    admin.apply_policies([Policy("emails", topic, mask="jwt")])
    with Producer(bootstrap_servers=address) as producer:
        producer.send(topic, with_password).result()
        producer.send(topic, with_photo).result()
        policy = Policy("emails", topic, mask=["email", "password"])
        trial = admin.test_policy(policy)
        assert (trial.affected_lines, trial.binary_records) == (2, 1)
        assert [(each.original, each.masked) for each in trial.examples] == [
            ('{"password":"hunter2","photo":""}', '{"password":"MASKED-emails","photo":""}')
        ]
        admin.apply_policies([policy])
        assert not admin.describe_policy("emails").unconfirmed
        producer.send(topic, with_password).result()
        with pytest.raises(RejectedRecordError, match="only unconstrained strings"):
            producer.send(topic, with_photo).result()
    assert stored(client, topic)[2:] == [start + b"\x1aMASKED-emails\0"]


def test_a_drop_spares_the_events_that_a_search_does_not_show(admin, client):
    name = f"events-{uuid.uuid4().hex[:8]}"
    admin.create_topics([NewTopic(name, 1, 1, configs={"search.mode": "events"})])
    admin.wait_for_topics([name])
    policy = Policy(name, name, where="level=info", drop=True)
    admin.create_policy(policy)
    with Producer(**client) as producer:
        for line in (b'{"severity":"info"}', b'{"level":"info"}'):
            producer.send(name, line)
    assert stored(client, name) == [b'{"severity":"info"}']
    assert any("may remove fewer" in text for text in admin.test_policy(policy).warnings)
    admin.delete_policy(name)


def test_a_mask_covers_the_events_that_a_search_shows(admin, client):
    name = f"events-{uuid.uuid4().hex[:8]}"
    admin.create_topics([NewTopic(name, 1, 1, configs={"search.mode": "events"})])
    admin.wait_for_topics([name])
    policy = Policy(name, name, where="env!=test", mask="email")
    admin.create_policy(policy)
    line = '{"message":"copied from env=test for ann@example.org"}'
    masked = line.replace("ann@example.org", f"MASKED-{name}")
    with Producer(**client) as producer:
        producer.send(name, line.encode())
    assert stored(client, name) == [masked.encode()]
    assert admin.test_policy(policy, lines=[line]).affected_lines == 1
    assert any("may mask more" in text for text in admin.test_policy(policy).warnings)
    admin.delete_policy(name)


def test_a_mask_understands_an_imported_schema_at_once(admin, client, topic):
    admin.apply_policies([Policy("emails", topic, mask="password")])
    schema = Schema(json.dumps(record("Imported", field("password", "string"))))
    admin.alter_schema_settings("elsewhere", mode="IMPORT")
    admin.register_schema("elsewhere", schema, schema_id=77)
    with Producer(**client) as producer:
        producer.send(topic, prefix(77) + b"\x0ehunter2").result()
    assert stored(client, topic) == [prefix(77) + b"\x1aMASKED-emails"]
