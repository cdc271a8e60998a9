"""A retry is skipped only if an equal request has stored all its lines."""

import asyncio
from types import SimpleNamespace

import pytest

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.produce.limits import ByteBudget
from millstream_server.logs.ingestion import stored_requests
from millstream_server.logs.ingestion.lost_responses import LOSSES_MAX, LostResponses
from millstream_server.logs.ingestion.retries import RetryFilter
from millstream_server.logs.ingestion.stored_requests import REMEMBERED_MS, StoredRequests
from millstream_server.logs.ingestion.writer import LineSource, LineStore
from millstream_server.runtime.rpc.callers import Caller

TOPICS = (("logs", b"id"),)


class Broker:
    """A ``LinePublisher`` whose appends are acknowledged only while ``is_replicating`` is set."""

    def __init__(self):
        self.lines = []
        self.errors = []
        self.retries = 0
        self.topic_id = b"id"
        self.is_replicating = asyncio.Event()
        self.is_replicating.set()
        clock = SimpleNamespace(wall_ms=lambda: 0, monotonic_ms=lambda: 0)
        policies = SimpleNamespace(topic_ids=())
        store = LineStore(
            self, ByteBudget(100, "test"), clock, {}, 10**6, 0, None, None, policies, None
        )
        self._filter = RetryFilter(store, self._count_retry)

    def _count_retry(self):
        self.retries += 1

    async def writable_topic(self, name, caller):
        return SimpleNamespace(topic_id=self.topic_id, configs={})

    def partition_for(self, topic, key):
        return 0

    async def publish_lines(self, name, partition, lines, caller):
        if b"invalid" in lines.values:
            raise ServiceError(Reason.INVALID_REQUEST, "invalid")
        if not self.errors:
            self.lines += lines.values
        await self.is_replicating.wait()
        if self.errors:
            raise self.errors.pop()
        return 0

    async def send(self, text=b"a", user="ann", topic="logs", has_times=True, is_ambiguous=False):
        async def write(writer, attempt):
            attempt.is_ambiguous = is_ambiguous
            if not has_times:
                attempt.exclude()
            target = await writer.target(LineSource(topic, None, None))
            await writer.add_all(target, text.split(), [1] * len(text.split()))
            await writer.finish()
            return "stored"

        return await self._filter.store_once(Caller(user, ""), topic, text, 1, write)

    async def begin(self, count, **options):
        """Start equal requests, and let them run until they wait."""
        self.is_replicating.clear()
        calls = [asyncio.create_task(self.send(**options)) for _ in range(count)]
        for _ in range(10):
            await asyncio.sleep(0)
        return calls


@pytest.mark.parametrize("text", [b"a", b"a" * 300_000], ids=["small", "large"])
async def test_a_retry_is_counted_and_not_stored(text):
    broker = Broker()
    assert [await broker.send(text) for _ in range(3)] == ["stored", None, None]
    assert (broker.lines, broker.retries) == ([text], 2)


@pytest.mark.parametrize("other", [{"text": b"b"}, {"user": "bob"}, {"topic": "logs.a"}])
async def test_other_content_another_user_or_another_topic_is_no_retry(other):
    broker = Broker()
    assert [await broker.send(), await broker.send(**other)] == ["stored"] * 2


async def test_a_recreated_topic_gets_the_lines_again():
    broker = Broker()
    await broker.send()
    broker.topic_id = b"new"
    assert [await broker.send(), await broker.send()] == ["stored", None]


async def test_a_request_that_was_stored_partly_is_stored_again():
    broker = Broker()
    for _ in range(2):
        await broker.send(b"a invalid")
    assert broker.lines == [b"a", b"a"]


async def test_retries_wait_for_a_request_in_progress():
    broker = Broker()
    calls = await broker.begin(3)
    assert not any(call.done() for call in calls)
    broker.is_replicating.set()
    assert await asyncio.gather(*calls) == ["stored", None, None]
    assert broker.lines == [b"a"]


async def test_one_waiting_retry_is_stored_if_the_request_fails():
    broker = Broker()
    broker.errors.append(ServiceError(Reason.UNAVAILABLE, "no leader"))
    first, *retries = await broker.begin(3)
    broker.is_replicating.set()
    with pytest.raises(ServiceError, match="no leader"):
        await first
    assert await asyncio.gather(*retries) == ["stored", None]
    assert broker.lines == [b"a"]


@pytest.mark.parametrize("has_failed", [False, True])
async def test_a_request_whose_sender_has_timed_out_is_stored_once(has_failed):
    broker = Broker()
    broker.errors += [ServiceError(Reason.UNAVAILABLE, "no leader")] * has_failed
    [first] = await broker.begin(1)
    first.cancel()
    [retry] = await broker.begin(1)
    broker.is_replicating.set()
    assert await retry == ("stored" if has_failed else None)
    assert (first.cancelled(), broker.lines) == (True, [b"a"])


async def test_equal_requests_without_times_neither_wait_nor_are_skipped():
    broker = Broker()
    calls = await broker.begin(3, has_times=False)
    assert broker.lines == [b"a"] * 3
    broker.is_replicating.set()
    assert [*await asyncio.gather(*calls), await broker.send(has_times=False)] == ["stored"] * 4


async def test_equal_ambiguous_requests_neither_wait_nor_are_skipped():
    broker = Broker()
    calls = await broker.begin(3, is_ambiguous=True)
    assert broker.lines == [b"a"] * 3
    broker.is_replicating.set()
    assert [*await asyncio.gather(*calls), await broker.send(is_ambiguous=True)] == ["stored"] * 4


async def test_each_lost_response_excuses_one_ambiguous_retry():
    broker = Broker()
    for call in await broker.begin(2, is_ambiguous=True):
        call.cancel()
    calls = await broker.begin(3, is_ambiguous=True)
    broker.is_replicating.set()
    assert await asyncio.gather(*calls) == [None, None, "stored"]
    assert broker.lines == [b"a"] * 3


@pytest.mark.parametrize("has_failed", [False, True])
async def test_an_ambiguous_request_that_times_out_repeatedly_is_stored_once(has_failed):
    broker = Broker()
    broker.errors += [ServiceError(Reason.UNAVAILABLE, "no leader")] * has_failed
    for _ in range(3):
        [call] = await broker.begin(1, is_ambiguous=True)
        call.cancel()
    [retry] = await broker.begin(1, is_ambiguous=True)
    broker.is_replicating.set()
    assert (await retry, broker.lines) == (None, [b"a"])
    assert await broker.send(is_ambiguous=True) == "stored"


async def test_a_temporary_error_names_the_partition_and_advises_a_retry():
    broker = Broker()
    broker.errors.append(ServiceError(Reason.UNAVAILABLE, "Connect call failed"))
    with pytest.raises(ServiceError, match=r"logs:0 .* Connect call failed; retry the request"):
        await broker.send()


def test_old_losses_and_the_oldest_of_too_many_are_forgotten():
    losses = LostResponses()
    for number in range(LOSSES_MAX + 1):
        losses.add(b"%d" % number, number, 0)
    assert b"0" not in losses
    assert (losses.take(b"1", REMEMBERED_MS - 1), losses.take(b"2", REMEMBERED_MS)) == (1, None)
    assert b"1" not in losses


@pytest.mark.parametrize("is_busy", [False, True])
def test_a_request_is_remembered_for_one_to_two_periods(is_busy):
    step_ms = REMEMBERED_MS // 4
    for added_ms in range(0, 2 * REMEMBERED_MS, step_ms):
        stored = StoredRequests()
        stored.add(b"earlier", TOPICS, 0)
        stored.add(b"key", TOPICS, added_ms)
        for age_ms in range(0, 3 * REMEMBERED_MS, step_ms):
            if is_busy:
                stored.add(b"%d" % age_ms, TOPICS, added_ms + age_ms)
            topics = stored.topics_of(b"key", added_ms + age_ms)
            assert age_ms >= REMEMBERED_MS or topics == TOPICS
            assert age_ms < 2 * REMEMBERED_MS or topics is None


def test_only_the_newest_of_too_many_requests_are_remembered(monkeypatch):
    monkeypatch.setattr(stored_requests, "REQUESTS_MAX", 100)
    stored = StoredRequests()
    keys = [b"%d" % number for number in range(1_000)]
    for key in keys:
        stored.add(key, TOPICS, 0)
    kept = [key for key in keys if stored.topics_of(key, 0)]
    assert 90 <= len(kept) <= 200
    assert kept == keys[-len(kept) :]
