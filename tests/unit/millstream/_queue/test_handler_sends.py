"""A job is accepted only after the records that its handler has sent are acknowledged."""

import asyncio

import pytest

from millstream import TimedOutError
from millstream._producer.batch import Batch
from millstream._producer.handler_sends import collected_sends, current_sends
from tests.fakes.scripted_queue import ACCEPT, RELEASE, ScriptedQueue

FAILURE = TimedOutError("not delivered")


def sent_batch():
    batch = Batch("results", 0, 0)
    current_sends().add((batch, 0))
    return batch


@pytest.mark.parametrize(("error", "outcome"), [(None, ACCEPT), (FAILURE, RELEASE)])
async def test_the_outcome_of_an_async_job_follows_its_records(error, outcome):
    server = ScriptedQueue()
    server.add(0)
    async with server.asynchronous() as queue:

        async def handler(_job):
            asyncio.get_running_loop().call_later(0.01, sent_batch().complete, error)
            queue.stop()

        await queue.process(handler)
    assert [one.type for one in server.applied] == [outcome]


def test_a_failure_that_the_handler_has_received_does_not_fail_the_job():
    with collected_sends() as sends:
        batch = sent_batch()
        batch.complete(FAILURE)
        assert batch.error_of(0) is FAILURE
        sends.wait()
        sends.add_runs([(batch, 1, range(2))])
        with pytest.raises(TimedOutError):
            sends.wait()
    assert current_sends() is None
