"""The ACLs, audit lines and quotas of queues, through a broker that forwards each call."""

import pytest
from structlog.testing import CapturingLogger

from millstream.v1 import metadata_service_pb2 as metadata_pb
from millstream.v1 import queue_service_pb2 as pb
from millstream.v1 import security_service_pb2 as security_pb
from millstream.v1.monitoring_service_pb2 import DescribeHealthRequest
from millstream_protocol.errors import Reason
from millstream_server.queues.serving.permissions import hide_topics
from millstream_server.runtime.rpc.access import Access
from millstream_server.security.quotas import accounts
from tests.cluster.plain_queues import ACCEPT, REJECT, RENEW, PlainQueue
from tests.security.secured import acl, error_from, secured_cluster
from tests.waiting import wait_until


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    config = {"group.share.record.lock.duration.ms": 600_000}
    with secured_cluster(tmp_path_factory.mktemp("queues"), brokers=2, config=config) as running:
        wait_until(lambda: not error_from(PlainQueue(running.admin).configure), "queues")
        yield running


@pytest.fixture
def queue(secured):
    """A queue that the administrator uses. Its name is also that of its worker's user."""
    return PlainQueue(secured.admin).create_topic()


@pytest.fixture
def token(secured, queue):
    name = queue.name
    return secured.token(name, ("READ", f"group:{name}"), ("READ", f"topic:{name}"))


@pytest.fixture
def worker(secured, queue, token):
    return PlainQueue(secured.client(token), queue.name)


def test_a_dead_letter_topic_needs_write_and_its_creation_needs_create(secured, worker):
    failed = f"{worker.name}.failed"

    def configure():
        worker.configure(dead_letter_topics={worker.name: failed})

    for operation in ("WRITE", "CREATE"):
        assert f"permission {operation} on topic" in error_from(configure).message
        secured.add_acls(acl(worker.name, operation, f"topic:{failed}"))
    configure()
    secured.add_acls(acl(worker.name, "CREATE", f"topic:{failed}", deny=True))
    configure()


def test_a_failed_job_stays_until_its_worker_may_write_dead_letters(
    secured, queue, worker, monkeypatch
):
    monkeypatch.setattr("millstream_server.queues.coordinator.feed._PROBLEM_MS", 0)
    failed = f"{worker.name}.failed"

    def names_the_grant():
        health = secured.admin.monitoring.DescribeHealth(DescribeHealthRequest())
        return f"`millstream acl grant USER --write {failed}`" in str(health)

    queue.send(b"job")
    worker.settle(worker.take(), REJECT)
    wait_until(names_the_grant)
    for operation in ("WRITE", "CREATE"):
        assert not worker.receive()
        described = queue.describe()
        assert (described.partitions[0].depth, described.dead_letter_topics) == (1, {})
        secured.add_acls(acl(worker.name, operation, f"topic:{failed}"))
    wait_until(lambda: worker.receive() or queue.describe().partitions[0].dead_letters == 1)


def test_a_worker_needs_create_for_a_missing_topic(secured):
    missing = PlainQueue(secured.admin)
    name = missing.name
    token = secured.token(name, ("READ", f"group:{name}"), ("READ", f"topic:{name}"))
    missing.client = secured.client(token)
    error = error_from(missing.receive)
    assert (error.reason, error.message.count("permission CREATE")) == (Reason.UNKNOWN_TOPIC, 1)


def test_descriptions_omit_hidden_queues_and_topics(secured, queue, worker):
    secured.admin.metadata.CreateTopic(metadata_pb.CreateTopicRequest(name="secret"))
    queue.configure(dead_letter_topics={queue.name: "secret.failed", "secret": "secret.failed"})
    queue.send(b"job")
    request = pb.ReceiveRequest(
        group_id=queue.name, member_id="other", topics=[queue.name, "secret"], wait_ms=1
    )
    secured.admin.queues.Receive(request)
    queue.send(b"job")
    queue.settle(queue.take(), REJECT)
    wait_until(lambda: queue.describe().partitions[0].dead_letters)
    assert "secret" in str(queue.describe())
    listed = worker.client.queues.ListQueues(pb.ListQueuesRequest())
    assert [one.group_id for one in listed.queues] == [queue.name]
    for described in (worker.describe(), listed.queues[0]):
        assert [one.topic for one in described.partitions] == [queue.name]
        assert "secret" not in str(described)


def test_the_problem_of_a_partition_does_not_name_a_hidden_dead_letter_topic():
    class OnlyJobs(Access):
        enforced = True

        def permits(self, kind, name, operation=None):
            return name == "jobs"

    queue = pb.Queue(
        partitions=[{"topic": "jobs", "problem": "secret-0: no leader"}],
        dead_letter_topics={"jobs": "secret"},
    )
    hide_topics(queue, OnlyJobs())
    assert queue == pb.Queue(
        partitions=[{"topic": "jobs", "problem": "(hidden)-0: no leader"}],
        dead_letter_topics={"jobs": "(hidden)"},
    )


def test_a_permission_that_is_revoked_during_a_long_poll_delivers_nothing(secured, queue, worker):
    poll = worker.start_long_poll()
    secured.add_acls(acl(queue.name, "READ", f"topic:{queue.name}", deny=True))
    queue.send(b"job")
    assert error_from(poll.result).reason is Reason.PERMISSION_DENIED
    assert queue.take("other").attempt == 1


def test_a_revoked_token_ends_its_long_poll(secured, token, worker):
    poll = worker.start_long_poll()
    secured.admin.security.RevokeToken(security_pb.RevokeTokenRequest(token_id=token))
    assert error_from(poll.result).reason is Reason.UNAUTHENTICATED


def test_administrative_changes_are_audited_once_and_the_calls_of_workers_are_not(
    queue, monkeypatch
):
    log = CapturingLogger()
    monkeypatch.setattr("millstream_server.runtime.rpc.audit._log", log)
    name, stub = queue.name, queue.client.queues
    queue.configure(
        settings={"share.delivery.count.limit": "2"}, dead_letter_topics={name: f"{name}.failed"}
    )
    queue.receive()
    queue.leave()
    for dry_run in (True, False):
        positions = [{"topic": name, "to": {"earliest": True}}]
        stub.ResetQueue(pb.ResetQueueRequest(group_id=name, positions=positions, dry_run=dry_run))
    stub.DeleteQueue(pb.DeleteQueueRequest(group_id=name))
    configured, reset, _ = lines = [call.kwargs for call in log.calls]
    assert [(line["action"], line["group"], line["result"]) for line in lines] == [
        (action, name, "done") for action in ("ConfigureQueue", "ResetQueue", "DeleteQueue")
    ]
    assert configured["set"] == ["share.delivery.count.limit=2"]
    assert configured["created_topics"] == [f"{name}.failed"]
    assert reset["partitions"] == [f"{name} to earliest"]


def test_an_exceeded_quota_stops_deliveries_at_one_broker_but_never_renewals(
    secured, queue, token, worker, monkeypatch
):
    monkeypatch.setattr(accounts, "ADMISSION_S", 0.05)
    quota = {"entity": {"user": queue.name}, "set": {"consumer_byte_rate": 1}}
    secured.admin.security.AlterQuotas(security_pb.AlterQuotasRequest(**quota))
    queue.send(bytes(500_000), bytes(500_000))
    job = worker.take()
    assert error_from(worker.receive).reason is Reason.THROTTLED
    assert queue.describe().partitions[0].in_progress == 1
    assert worker.settle(job, RENEW)
    assert worker.settle(job, ACCEPT)
    # The coordinator has charged nothing, so it still delivers through another broker.
    assert PlainQueue(secured.client(token, broker=1), queue.name).take().offset == 1
