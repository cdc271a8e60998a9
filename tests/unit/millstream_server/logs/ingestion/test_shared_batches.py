"""Requests that coincide share a batch, and each still gets its own outcome."""

import asyncio
from types import SimpleNamespace

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from millstream.v1.line_service_pb2 import WriteLinesRequest
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.rejected_records import RejectedRecordsError
from millstream_server.broker.produce.limits import ByteBudget
from millstream_server.logs.ingestion.retries import RetryFilter
from millstream_server.logs.ingestion.text.servicer import UploadServicer
from millstream_server.logs.ingestion.writer import LineSource, LineStore
from millstream_server.runtime.rpc.access import Access
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.listener_policy import DEFAULT_LISTENER
from tests.waiting import until

ANN = Caller("ann", "ipv4:10.0.0.1:1")


class Allowed(Access):
    restricted = True

    async def check(self, resources):
        pass


class Leader:
    """A ``LinePublisher`` that names the lines that begin with ``secret``, but not ``invalid``."""

    def __init__(self, policy_topics=()):
        self.batches = []
        self.attempts = 0
        self.errors = []
        self.is_replicating = asyncio.Event()
        self.is_replicating.set()
        clock = SimpleNamespace(wall_ms=lambda: 0, monotonic_ms=lambda: 0)
        policies = SimpleNamespace(topic_ids=policy_topics)
        budget = ByteBudget(1000, "test")
        store = LineStore(self, budget, clock, {}, 10**6, 0, None, lambda _: (), policies, None)
        self._filter = RetryFilter(store, lambda: None)
        self.deadlines_s = []
        self._uploads = UploadServicer(store, None, CollectorRegistry())

    async def writable_topic(self, name, caller):
        return SimpleNamespace(topic_id=b"id", configs={})

    def partition_for(self, topic, key):
        return 0

    async def publish_lines(self, name, partition, lines, caller):
        self.attempts += 1
        self.deadlines_s.append(caller.deadline_s)
        await self.is_replicating.wait()
        if self.errors:
            raise self.errors.pop()
        if b"invalid" in lines.values:
            raise ServiceError(Reason.INVALID_REQUEST, "invalid")
        if secrets := [n for n, line in enumerate(lines.values) if line.startswith(b"secret")]:
            raise RejectedRecordsError(lines.values[secrets[0]].decode(), secrets)
        self.batches.append(b" ".join(lines.values).decode())
        return lines.values.count(b"noise")

    async def send(self, text, caller=ANN):
        """Return the number of rejected lines, and the first reason."""

        async def write(writer, attempt):
            attempt.exclude()  # Its task is then cancelled with the call.
            lines = text.encode().split()
            target = await writer.target(LineSource("logs", None, None))
            await writer.add_all(target, lines, [1] * len(lines))
            await writer.finish()
            return writer.rejected, writer.first_error and writer.first_error.message.split()[0]

        return await self._filter.store_once(caller, "logs", text.encode(), 1, write)

    async def upload(self, text, caller=ANN):
        """Send each word as a line to ``/v1/lines``, and return the response."""
        request = WriteLinesRequest(text=text.replace(" ", "\n").encode())
        return await self._uploads.write_lines(request, caller)

    async def send_all(self, *texts):
        return await asyncio.gather(*map(self.send, texts), return_exceptions=True)


STORED = (0, None)


@pytest.mark.parametrize(
    ("other", "shares"),
    [
        (ANN._replace(address="ipv4:10.0.0.2:1"), True),
        (ANN._replace(principal="bob"), False),
        (ANN._replace(groups=frozenset({"ops"})), False),
        (ANN._replace(listener=replace(DEFAULT_LISTENER, name="OUTSIDE")), False),
        (ANN._replace(has_checked_lines=True), False),
    ],
)
async def test_only_callers_with_the_same_rights_share_a_batch(other, shares):
    leader = Leader()
    await asyncio.gather(leader.send("a b"), leader.send("c", other))
    assert leader.batches == (["a b c"] if shares else ["a b", "c"])


async def test_hosts_do_not_share_a_batch_if_acls_apply_to_them():
    leader = Leader()
    addresses = {"a": "10.0.0.1:1", "b": "10.0.0.2:1", "c": "10.0.0.1:2"}
    callers = {
        text: Caller("ann", f"ipv4:{at}", access=Allowed()) for text, at in addresses.items()
    }
    await asyncio.gather(*map(leader.send, callers, callers.values()))
    assert leader.batches == ["a c", "b"]


@pytest.mark.parametrize(("policy_topics", "size"), [((), 30_000), ((b"id",), 4_000)])
async def test_full_batches_and_large_requests_keep_the_order(policy_topics, size):
    leader = Leader(policy_topics)
    await leader.send_all("a" * size, "b" * size, "c" * size, "d" * 3 * size)
    assert [batch[:: size + 1] for batch in leader.batches] == ["ab", "c", "ddd"]


@pytest.mark.parametrize(
    ("texts", "results"),
    [
        (("a", "invalid b", "c"), [STORED, (1, "invalid"), STORED]),
        (("a", "secret1 b secret2", "c"), [STORED, (2, "secret1"), STORED]),
        (("a secret1", "b", "secret2 c"), [(1, "secret1"), STORED, (1, "secret2")]),
    ],
)
async def test_a_rejected_line_is_reported_only_to_its_own_request(texts, results):
    leader = Leader()
    assert await leader.send_all(*texts) == results
    assert sorted(leader.batches) == ["a", "b", "c"]


async def test_after_an_error_that_stored_nothing_each_request_tries_alone():
    leader = Leader()
    leader.errors.append(ServiceError(Reason.THROTTLED, "full", indeterminate=False))
    assert await leader.send_all("a", "b") == [STORED, STORED]
    assert leader.batches == ["a", "b"]


@pytest.mark.parametrize(
    "error",
    [
        ServiceError(Reason.INVALID_REQUEST, "perhaps stored", indeterminate=True),
        ServiceError(Reason.LEADER_NOT_AVAILABLE, "waited in vain"),
    ],
)
async def test_an_unknown_outcome_or_a_missing_leader_fails_all_requests_at_once(error):
    leader = Leader()
    leader.errors.append(error)
    for failure in await leader.send_all("a", "b"):
        assert (failure.reason, error.message in failure.message) == (Reason.UNAVAILABLE, True)
    assert leader.attempts == 1


async def test_a_request_waits_for_replication_even_if_the_first_is_cancelled():
    leader = Leader()
    leader.is_replicating.clear()
    first, second = (asyncio.create_task(leader.send(text)) for text in "ab")
    await until(lambda: leader.attempts)
    first.cancel()
    await asyncio.wait([first])
    assert not second.done()
    leader.is_replicating.set()
    assert await second == STORED
    assert leader.batches == ["a b"]


async def test_lines_that_a_mask_may_reject_are_published_once_and_alone():
    leader = Leader([b"id"])
    results = await leader.send_all("a", "secret1\0", "b", "secret2\0")
    assert [type(result) for result in results] == [tuple, ServiceError] * 2
    assert (leader.batches, leader.attempts) == (["a b"], 3)


async def test_uploads_share_a_batch_without_the_deadline_of_the_first():
    leader = Leader()
    uploads = leader.upload("a b", ANN._replace(deadline_s=1.0)), leader.upload("c")
    assert [response.stored for response in await asyncio.gather(*uploads)] == [2, 1]
    assert (leader.batches, leader.deadlines_s) == (["a b c"], [None])


async def test_an_upload_reports_only_its_own_rejected_lines():
    first, second = await asyncio.gather(*map(Leader().upload, ["a", "secret b c"]))
    assert (first.stored, first.rejected, first.first_error) == (1, 0, "")
    assert (second.stored, second.rejected, second.first_error) == (2, 1, "secret (topic logs)")


async def test_uploads_to_a_topic_with_policies_count_their_own_dropped_lines():
    responses = await asyncio.gather(*map(Leader([b"id"]).upload, ["a", "noise b noise"]))
    assert [response.dropped for response in responses] == [0, 2]
