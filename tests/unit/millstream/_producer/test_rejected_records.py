"""The producer fails only the records that a policy rejects, and stores the others once."""

import random
from copy import deepcopy

import pytest

from millstream import RejectedRecordError
from millstream.v1 import broker_service_pb2 as pb
from millstream.v1.errors_pb2 import ERROR_REASON_INVALID_REQUEST
from tests.fakes.produce_world import TOPIC_ID, ProduceWorld

SECRET = b"secret"


def handle(world, sent, *, responds):
    """Like a leader, reject records only if their batch would be appended otherwise."""
    before = deepcopy(world.logs[0])
    results = world.append(sent)
    appended = world.values()[len(before.records) :]
    if rejected := [index for index, value in enumerate(appended) if value == SECRET]:
        world.logs[0] = before
    if responds and rejected:
        world.network.remove(sent)
        result = pb.ProduceResult(
            correlation_id=sent.call.correlation_id,
            topic_id=TOPIC_ID,
            error=ERROR_REASON_INVALID_REQUEST,
            rejected_records=rejected,
        )
        world.sender.on_response(pb.ProduceResponse(results=[result]), world.clock.now_ms)
    elif responds:
        world.reply(sent, results)


@pytest.mark.parametrize("seed", range(25))
def test_only_rejected_records_fail_although_streams_break(seed):
    chance, world = random.Random(seed), ProduceWorld(retry_backoff_ms=1, retry_backoff_max_ms=1)
    values = [SECRET if chance.random() < 0.2 else b"%d" % number for number in range(40)]
    places = []
    while len(places) < len(values) or world.sender.pending():
        places += map(world.send, values[len(places) :][: chance.randrange(5)])
        world.wait(50)
        world.sender.expire(world.clock.now_ms)
        world.collect()
        if world.network and chance.random() < 0.6:
            is_lost = chance.random() < 0.25
            handle(world, world.network[0], responds=not is_lost)
            if is_lost:
                world.break_stream()
    errors = [batch.error_of(index) for batch, index in places]
    assert [type(error) for error in errors if error] == [RejectedRecordError] * values.count(
        SECRET
    )
    assert not any(error.indeterminate for error in errors if error)
    offsets = [batch.metadata(index).offset for batch, index in places]
    stored = [(offset, one) for offset, one in zip(offsets, values, strict=True) if one != SECRET]
    assert stored == list(enumerate(world.values()))
    assert world.accumulator.buffered == 0
