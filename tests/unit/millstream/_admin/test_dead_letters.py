"""Lists and retries the dead letters of a queue."""

import asyncio

import pytest

from millstream import (
    Admin,
    AsyncAdmin,
    DeadLetterError,
    IncompleteReadError,
    InvalidRequestError,
    NewTopic,
    Producer,
)
from millstream.testing import Cluster
from millstream_server.broker.replicas import transaction_waits
from tests.queue_worker import fail_jobs

pytestmark = pytest.mark.slow


@pytest.fixture
def client():
    """The queue `workers` has three dead letters, of which the second is large."""
    with Cluster() as cluster:
        client = {"bootstrap_servers": cluster.bootstrap_servers}
        with Admin(**client) as admin, Producer(**client) as producer:
            admin.create_topics([NewTopic("jobs", 1)])
            for value in ("a", "b" * 5000, "c"):
                producer.send("jobs", value, headers={"trace": "7"})
        fail_jobs(client, "workers", "jobs", 3)
        yield client


def test_both_clients_list_and_retry_each_dead_letter_once(client):
    async def retry_the_rest():
        async with AsyncAdmin(**client) as admin:
            counts = await admin.retry_dead_letters("workers")
            return counts, await admin.list_dead_letters("workers")

    with Admin(**client) as admin:
        [letter] = admin.list_dead_letters("workers", limit=1)
        assert (letter.record.value, letter.headers) == (b"a", (("trace", b"7"),))
        assert (letter.source_topic, letter.source_partition, letter.source_offset) == (
            "jobs",
            0,
            0,
        )
        assert (letter.attempts, letter.error) == (1, "no mailbox")
        with pytest.raises(InvalidRequestError, match="limit must be a positive number"):
            admin.retry_dead_letters("workers", limit=0)
        assert admin.retry_dead_letters("workers", validate_only=True) == {"jobs": 3}
        steps = []
        assert admin.retry_dead_letters("workers", limit=1, on_progress=steps.append) == {"jobs": 1}
        assert sum(steps) == 1
    assert asyncio.run(retry_the_rest()) == ({"jobs": 2}, [])
    assert [job.value[:1] for job in fail_jobs(client, "workers", "jobs", 3)] == [b"a", b"b", b"c"]


def test_a_transaction_that_hides_a_dead_letter_fails_a_list_and_a_retry(client, monkeypatch):
    monkeypatch.setattr(transaction_waits, "WAIT_MS", 50)
    with Admin(**client) as admin, Producer(transactional_id="stuck", **client) as stuck:
        stuck.begin_transaction()
        stuck.send_and_wait("jobs.failed", "open", partition=0)
        [letter, *_] = admin.list_dead_letters("workers")
        with Producer(**client) as plain:
            plain.send_and_wait("jobs.failed", "d", partition=0, headers=letter.record.headers)
        for read in (admin.list_dead_letters, admin.retry_dead_letters):
            with pytest.raises(IncompleteReadError, match="transaction `stuck` hides"):
                read("workers")
        stuck.abort_transaction()
        monkeypatch.setattr(transaction_waits, "WAIT_MS", 600_000)
        assert [letter.record.value for letter in admin.list_dead_letters("workers")] == [b"d"]


def test_a_retry_stops_at_a_letter_that_cannot_be_sent_and_keeps_its_progress(client):
    with Admin(**client) as admin:
        with pytest.raises(DeadLetterError, match=r"stopped at .* jobs\.failed:0@1") as raised:
            admin.retry_dead_letters("workers", config={"max.request.size": 2000})
        assert raised.value.details == {"topic": "jobs.failed", "partition": "0", "offset": "1"}
        assert admin.retry_dead_letters("workers", limit=1, discard=True) == {"jobs": 1}
        assert [letter.record.value for letter in admin.list_dead_letters("workers")] == [b"c"]
