"""A queue is registered with exactly the topics of its jobs and its dead letters."""

import pytest
from msgspec.structs import replace

from millstream_metadata.topics.default_protection import with_registrations
from millstream_protocol.v1.queue_log_service_pb2 import WriteDeadLettersResponse
from millstream_server.queues.coordinator.registrations import due_changes
from tests.fakes.queue_shard import GROUP, TOPIC
from tests.unit.millstream_server.queues.test_descriptions import FAILED, DescribedQueues
from tests.waiting import until


@pytest.fixture
async def queues():
    async with DescribedQueues() as made:
        made.metadata.change(replace(made.image(), metadata_version=18))
        yield made


def register(queues):
    """Apply the due changes, and return the added and the removed queues by topic."""
    done = {}
    for change in list(due_changes(queues.runtime.groups(), 0, queues.image())):
        topic = queues.image().topics[change.topic_id]
        configs = with_registrations(topic.configs, change.added, change.removed)
        queues.metadata.put_topic(replace(topic, configs=configs))
        done[topic.name] = list(change.added), list(change.removed)
    return done


async def test_a_queue_is_registered_from_its_first_read_until_its_deletion(queues):
    await queues.configure(dead_letters=FAILED)
    assert register(queues) == {}
    queues.send(3)
    await queues.receive("a")
    assert queues.registration_due.is_set()
    assert register(queues) == {TOPIC: ([GROUP], [])}
    assert register(queues) == {}
    await queues.acknowledge("a", "accept", [0, 2])
    assert await queues.reported() == {(TOPIC, 0): 1, (TOPIC, 1): 0}
    await queues.report("a", leave=True)
    queues.runtime.delete(queues.group)
    assert register(queues) == {TOPIC: ([], [GROUP])}


async def test_dead_letters_are_kept_from_the_first_failure_until_their_retry(queues):
    await queues.receive("a")
    register(queues)
    queues.registration_due.clear()
    await queues.fail_jobs(3)
    assert queues.registration_due.is_set()
    (change,) = due_changes(queues.runtime.groups(), 0, queues.image())
    assert list(change.dead_letter_sources) == [TOPIC]
    assert register(queues) == {FAILED: ([GROUP], [])}
    await queues.mark(2, 2)
    assert (await queues.reported())[FAILED, 0] == 2


async def test_the_original_of_a_withheld_dead_letter_is_kept_while_letters_wait(queues):
    async def withhold(_request):
        return WriteDeadLettersResponse(written_offsets=[0, 1, 2], withheld_offsets=[1])

    queues.logs.write_dead_letters = withhold
    await queues.fail_jobs(3)
    register(queues)
    await queues.fail_over()
    await queues.describe()
    assert (await queues.reported())[TOPIC, 0] == 1
    await queues.mark(3, 3)
    await queues.describe()
    assert (await queues.reported())[TOPIC, 0] == 3


async def test_a_queue_that_only_a_setting_has_created_is_not_registered(queues):
    queues.protect()
    await queues.describe()
    assert register(queues) == {}


async def test_no_queue_is_registered_while_an_older_release_may_run(queues):
    queues.metadata.change(replace(queues.image(), metadata_version=17))
    await queues.receive("a")
    assert register(queues) == {}


async def test_a_failed_job_stays_until_the_queue_has_a_dead_letter_topic(queues):
    queues.send(1)
    await queues.receive("a")
    await queues.acknowledge("a", "reject", [0])
    await queues.fail_over()
    await queues.pass_time(1_000)
    described = (await queues.describe()).partitions[0]
    assert (described.depth, described.discarded) == (1, 0)
    await queues.configure(dead_letters=FAILED)
    await until(lambda: queues.logs.dead_letters)
