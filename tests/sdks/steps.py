"""Records, members and settings that several files of scenarios use."""

from tests.sdks.driver import record

HOUR_MS = 3_600_000


def numbers(*bounds):
    return [b"%d" % number for number in range(*bounds)]


def numbered(topic, *bounds, partitions=1):
    return [record(topic, one, partition=int(one) % partitions) for one in numbers(*bounds)]


def committed(stage, group):
    return sum(one.offset for one in stage.admin.list_group_offsets(group).values())


def member_with_backlog(stage, count, partitions=1, **keys):
    """Return a new topic with records, and a member of the group that has the topic's name.

    Each partition has one batch, so its first poll leaves the other records in the buffer.
    """
    topic = stage.topic(partitions)
    driver = stage.driver().producer(linger_ms=60_000)
    driver.deliver(numbered(topic, count, partitions=partitions))
    return topic, driver.consumer(topic, group_id=topic, **{"max_poll_records": 1, **keys})


def automatic(interval_ms):
    return {"enable_auto_commit": "true", "auto_commit_interval_ms": interval_ms}
