"""A job is accepted only after the records that its handler has sent are acknowledged."""

import asyncio
import threading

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


def test_a_worker_runs_the_next_job_while_records_wait_for_their_batch():
    server = ScriptedQueue()
    server.add(*range(2))
    batches = []
    with server.blocking() as queue:

        def handler(job):
            if job.offset == 0:
                batches.append(sent_batch())
            else:
                threading.Timer(0.05, batches[0].complete).start()
                queue.stop()

        queue.process(handler)
    assert sorted(server.offsets(ACCEPT)) == [0, 1]


def test_a_failure_that_the_handler_has_received_does_not_fail_the_job():
    errors = []
    with collected_sends() as sends:
        batch = sent_batch()
        batch.complete(FAILURE)
        assert batch.error_of(0) is FAILURE
        sends.when_done(errors.append)
        sends.add_runs([(batch, 1, range(2))])
        sends.when_done(errors.append)
    assert errors == [None, FAILURE]
    assert current_sends() is None


def test_a_failure_after_the_handler_fails_the_job_despite_a_delivery_callback():
    errors = []
    with collected_sends() as sends:
        first, second = sent_batch(), sent_batch()
        sends.when_done(errors.append)
    first.claim(0, 1)
    first.complete(FAILURE)
    assert errors == []
    second.complete()
    assert errors == [FAILURE]
