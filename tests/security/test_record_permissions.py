"""A record, its readers and its copies in a cluster with ACLs."""

import pytest

from millstream import Admin, PermissionDeniedError, Producer, TopicPartition
from millstream.record import queue_headers
from millstream_server.records.broker import related_records
from tests.queue_worker import fail_jobs
from tests.security.secured import secured_cluster
from tests.waiting import LIMIT_S

pytestmark = pytest.mark.slow

HIDDEN = ("There are further groups or queues, which you may not see.",)


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """The queue `senders` has failed at the only order, and the group `billing` has passed it."""
    with secured_cluster(tmp_path_factory.mktemp("keys"), 1) as secured:
        client = {"bootstrap_servers": secured.addresses[0], "token": secured.admin_token}
        for name in ("orders", "orders.failed", "payroll", "payroll.failed"):
            secured.create_topic(name)
        with Producer(**client) as producer, Admin(**client) as admin:
            producer.send_and_wait("orders", "order")
            admin.alter_group_offsets("billing", {TopicPartition("orders", 0): 1})
            admin.alter_group_offsets("billing", {TopicPartition("payroll", 0): 0})
            salary = producer.send_and_wait("payroll", "salary", timestamp_ms=1_000)
            forged = {
                queue_headers.TOPIC: "payroll",
                queue_headers.GROUP: "anyone",
                queue_headers.PARTITION: "0",
                queue_headers.OFFSET: str(salary.offset),
                queue_headers.WITHHELD: "1000",
            }
            producer.send_and_wait("payroll.failed", None, headers=forged)
        fail_jobs(client, "senders", "orders", 1)
        yield secured


@pytest.fixture(autouse=True)
def patient_searches(monkeypatch):
    """On a busy machine, a search for related records would time out and add a warning."""
    monkeypatch.setattr(related_records, "_TIMEOUT_S", LIMIT_S)


def admin_of(secured, user, *grants):
    return Admin(
        bootstrap_servers=secured.addresses[0],
        token=secured.token(user, *grants),
        request_timeout_ms=LIMIT_S * 1000,
        default_api_timeout_ms=LIMIT_S * 1000,
    )


def test_a_record_needs_read_on_its_topic(secured):
    with admin_of(secured, "monitor", ("DESCRIBE", "topic:*"), ("WRITE", "topic:*")) as admin:
        with pytest.raises(PermissionDeniedError):
            admin.describe_record("orders", 0, 0)
        with pytest.raises(PermissionDeniedError):
            admin.resend_record("orders", 0, 0, validate_only=True)


def test_hidden_readers_and_dead_letters_are_not_named(secured):
    grants = ("READ", "topic:orders"), ("WRITE", "topic:orders"), ("DESCRIBE", "group:senders")
    with admin_of(secured, "support", *grants) as admin:
        found = admin.describe_record("orders", 0, 0)
        preview = admin.resend_record("orders", 0, 0, validate_only=True)
        for readers in (found.readers, preview.readers, admin.list_readers()):
            assert [one.group_id for one in readers.visible] == ["senders"]
            assert readers.omissions == HIDDEN
        (queue,) = found.readers.visible
        assert (queue.progress, queue.dead_letter, found.warnings) == ("passed", None, ())
        assert "unless it failed" in queue.explanation


def test_a_list_of_readers_reveals_no_hidden_topic(secured):
    grants = ("DESCRIBE", "topic:orders"), ("DESCRIBE", "group:*")
    with admin_of(secured, "viewer", *grants) as admin:
        readers = admin.list_readers()
        assert ([one.topics for one in readers.visible], readers.omissions) == (
            [("orders",)] * 2,
            (),
        )
    with admin_of(secured, "outsider", ("DESCRIBE", "topic:orders.failed")) as admin:
        assert admin.list_readers().omissions == ()


@pytest.mark.parametrize("topic", ["orders", "orders.failed"])
@pytest.mark.parametrize("validate_only", [True, False])
def test_a_copy_needs_write_on_the_topic_that_the_broker_chooses(secured, topic, validate_only):
    grants = ("READ", "topic:*"), ("WRITE", "topic:orders.failed")
    with admin_of(secured, f"reader-{topic}-{validate_only}", *grants) as admin:
        with pytest.raises(PermissionDeniedError):
            admin.resend_record(topic, 0, 0, validate_only=validate_only)
        assert admin.describe_record("orders", 0, 1).record is None


def test_a_forged_dead_letter_does_not_reveal_its_original(secured):
    grants = ("READ", "topic:payroll.failed"), ("WRITE", "topic:payroll")
    with admin_of(secured, "forger", *grants) as admin, pytest.raises(PermissionDeniedError):
        admin.resend_record("payroll.failed", 0, 0, validate_only=True)
    with admin_of(secured, "clerk", *grants, ("READ", "topic:payroll")) as admin:
        assert admin.resend_record("payroll.failed", 0, 0).value == b"salary"
