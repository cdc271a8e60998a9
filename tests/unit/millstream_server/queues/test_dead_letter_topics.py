"""A queue stores the dead-letter topics of many topics, and the progress of each source."""

import pytest

from millstream.v1 import queue_service_pb2 as pb
from millstream_protocol.errors import ServiceError
from millstream_server.queues.serving.permissions import hide_topics
from millstream_server.queues.state.dead_letters import DeadLetterBacklogs
from tests.fakes.queue_shard import GROUP, TOPIC, Queues

FAILED, FAILED_ID = "failed", b"failed-id"


@pytest.fixture
async def queues():
    async with Queues() as made:
        yield made


async def add_routes(queues, sources, *, exist):
    for source in sources if exist else ():
        queues.metadata.create_topic(source, [99])
    routes = dict.fromkeys(sources, FAILED)
    await queues.calls.configure(
        pb.ConfigureQueueRequest(group_id=GROUP, dead_letter_topics=routes)
    )


async def test_deleted_topics_are_forgotten_once_they_are_many(queues):
    await queues.configure(FAILED)
    queues.group.backlogs.note_written("deleted.failed", 1)
    await add_routes(queues, [f"deleted-{number}" for number in range(999)], exist=False)
    assert len(queues.group.dead_letter_topics) == 1_000
    await add_routes(queues, ["new"], exist=True)
    await queues.fail_over()
    assert queues.group.dead_letter_topics == {TOPIC: FAILED, "new": FAILED}
    assert not queues.group.backlogs.values


async def test_a_deleted_topic_that_a_member_still_wants_keeps_its_dead_letter_topic(queues):
    await queues.configure(FAILED)
    await queues.receive("a")
    queues.metadata.delete_topic(TOPIC)
    await add_routes(queues, [f"deleted-{number}" for number in range(1_000)], exist=False)
    assert TOPIC in queues.group.dead_letter_topics


async def test_a_queue_has_more_than_1000_existing_topics(queues):
    for names in (range(1_000), range(1_000, 1_100)):
        await add_routes(queues, [f"topic-{number}" for number in names], exist=True)
    await queues.fail_over()
    assert len(queues.group.dead_letter_topics) == 1_100


async def test_names_that_do_not_fit_are_rejected_with_advice(queues):
    with pytest.raises(ServiceError, match="delete the topics that are no longer used"):
        await add_routes(queues, [f"{number:0249}" for number in range(4_000)], exist=False)


def retried(offset, count, source=""):
    field = "source_next_offset" if source else "next_offset"
    return pb.RetriedDeadLetters(topic=FAILED, source_topic=source, count=count, **{field: offset})


@pytest.fixture
def backlogs():
    """Of ten dead letters, the three from `a` below offset 6 were sent again."""
    first = DeadLetterBacklogs({}, lambda: None)
    first.note_written(FAILED, 10)
    for _ in range(2):
        first.note_retried(retried(6, 3, "a"), FAILED_ID)
    return DeadLetterBacklogs(first.stored(), lambda: None)


def test_the_progress_of_a_source_is_kept_until_that_of_all_reaches_it(backlogs):
    common = backlogs.of(FAILED, FAILED_ID)
    assert (common.waiting, dict(common.next_offsets)) == (7, {})
    backlogs.note_retried(retried(5, 2), FAILED_ID)
    assert backlogs.sources_of(FAILED, FAILED_ID) == {"a": {0: 6}}
    backlogs.note_retried(retried(6, 1), FAILED_ID)
    assert list(backlogs.stored()) == [FAILED]


def test_the_progress_of_a_source_does_not_cover_records_that_replace_others(backlogs):
    assert backlogs.sources_of(FAILED, b"recreated") == {}
    backlogs.note_logs(FAILED, backlogs.of(FAILED, FAILED_ID), [range(4)])
    assert backlogs.sources_of(FAILED, FAILED_ID) == {"a": {0: 4}}


def test_the_number_of_sources_with_their_own_progress_is_limited(backlogs):
    reports = [retried(1, 1, f"source-{number}") for number in range(1_000)]
    backlogs.check_retried(reports[1:])
    with pytest.raises(ServiceError, match="all topics once"):
        backlogs.check_retried(reports)


def test_a_source_that_the_caller_may_not_describe_is_hidden():
    class Access:
        enforced = True

        def permits(self, _kind, topic, _operation):
            return topic != "secret"

    sources = [{"topic": "public"}, {"topic": "secret"}]
    queue = pb.Queue(dead_letter_backlogs=[{"topic": FAILED, "sources": sources}])
    hide_topics(queue, Access())
    assert [one.topic for one in queue.dead_letter_backlogs[0].sources] == ["public"]
