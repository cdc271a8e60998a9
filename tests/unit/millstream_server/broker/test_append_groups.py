"""Appends that are validated as a group keep their order, and fail independently."""

import asyncio

import grpc
import pytest

from millstream.v1 import broker_service_pb2 as pb
from millstream_server.broker.produce import group_validation
from millstream_server.broker.produce.produce_stream import ProduceStream
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.state.appends import Append
from millstream_server.runtime.rpc.errors import error_of
from tests.fakes.broker_node import batch_of, produce_request

SMALL, LARGE = batch_of(b"small"), batch_of(b"v" * 100_000)
CORRUPT = SMALL[:-1] + b"!"
TROUBLE = batch_of(b"trouble")


def submit(broker, topic_id, batch, on_done=lambda: None):
    """Return a future of the batch's offset, or of the reason why it has failed."""
    ended = asyncio.get_running_loop().create_future()

    def done(append, error):
        ended.set_result(append.base_offset if error is None else error.reason)
        on_done()

    broker.app.appender.submit(Append(topic_id, 0, [batch], pb.ACKS_ALL, 0, 0.0, done))
    return ended


async def test_offsets_follow_the_order_of_submission_across_groups(broker):
    topic_id = await broker.lead("logs")
    batches = [SMALL] * 300 + [LARGE, SMALL, LARGE] + [SMALL] * 5
    offsets = await asyncio.gather(*[submit(broker, topic_id, batch) for batch in batches])
    assert offsets == list(range(len(batches)))


async def test_an_invalid_append_does_not_affect_the_others_of_its_group(broker):
    topic_id = await broker.lead("logs")
    appends = [(topic_id, SMALL), (topic_id, CORRUPT), (b"?" * 16, CORRUPT), (topic_id, SMALL)]
    results = await asyncio.gather(*[submit(broker, *append) for append in appends])
    assert results == [0, "CORRUPT_BATCH", "UNKNOWN_TOPIC", 1]


async def test_an_append_that_a_callback_submits_follows_the_rest_of_the_group(broker):
    topic_id, later = await broker.lead("logs"), []
    submit(broker, topic_id, CORRUPT, lambda: later.append(submit(broker, topic_id, LARGE)))
    assert await submit(broker, topic_id, SMALL) == 0
    assert await later[0] == 1


@pytest.mark.parametrize(
    ("owner", "name"), [(group_validation, "check_headers"), (Replica, "append")]
)
async def test_a_bug_fails_only_its_own_append(broker, monkeypatch, owner, name):
    topic_id, original = await broker.lead("logs"), getattr(owner, name)

    def with_bug(*arguments, **options):
        batches = getattr(arguments[-1], "batches", arguments[-1])
        if batches[0].data == TROUBLE:
            raise KeyError("a bug")
        original(*arguments, **options)

    monkeypatch.setattr(owner, name, with_bug)
    ends = [submit(broker, topic_id, batch) for batch in (SMALL, TROUBLE, SMALL)]
    assert await asyncio.gather(*ends) == [0, "INTERNAL", 1]


@pytest.mark.parametrize("batch", [SMALL, CORRUPT], ids=["stored", "rejected"])
async def test_a_bug_in_a_callback_fails_its_stream_and_releases_its_budget(
    broker, monkeypatch, batch
):
    topic_id = await broker.lead("logs")
    monkeypatch.setattr(ProduceStream, "_add_result", lambda *_: 1 / 0)
    with pytest.raises(grpc.RpcError) as caught:
        await broker.stub.Produce([produce_request(topic_id, batch)], timeout=20).read()
    assert error_of(caught.value).reason == "INTERNAL"
    assert not broker.app.appender.budget.used


async def test_a_bug_in_a_callback_does_not_affect_the_appends_of_the_same_write(broker):
    topic_id = await broker.lead("logs")
    reasons = []

    def done(_, error):
        reasons.append(error.reason)  # This fails for a successful append.

    broker.app.appender.submit(Append(topic_id, 0, [SMALL], pb.ACKS_ALL, 0, 0.0, done))
    assert await submit(broker, topic_id, SMALL) == 1
    assert reasons == ["INTERNAL"]


async def test_closing_rejects_only_later_appends(broker):
    topic_id = await broker.lead("logs")
    before = submit(broker, topic_id, SMALL)
    broker.app.appender.close()
    after = submit(broker, topic_id, SMALL)
    assert await asyncio.gather(before, after) == [0, "NODE_SHUTTING_DOWN"]
