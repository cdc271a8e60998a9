"""Give a group the log start offset in the partitions for which MirrorMaker has translated none.

MirrorMaker cannot translate an offset that is far behind, and a consumer without an offset skips to
the end of the log by default. Run this while the group has no members. It needs the package
confluent-kafka. See docs/operating/migrating.md.
"""

# ruff: noqa: T201

from caught_up import TIMEOUT_S, CheckError, Partition, Settings, parser_for, run, selected
from confluent_kafka import ConsumerGroupTopicPartitions, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec


def _committed(admin: AdminClient, group: str) -> set[Partition]:
    """Return the partitions in which a group has an offset."""
    asked = [ConsumerGroupTopicPartitions(group)]
    found = admin.list_consumer_group_offsets(asked, request_timeout=TIMEOUT_S)[group].result()
    return {(one.topic, one.partition) for one in found.topic_partitions if one.offset >= 0}


def _add_offsets(source: Settings, target: Settings, topics: str, group: str) -> None:
    admin, originals = AdminClient(target), _committed(AdminClient(source), group)
    wanted = {one for one in originals if selected([one[0]], topics)}
    if not wanted:
        raise CheckError(f"group {group!r} has no offsets in these topics of the source")
    if missing := sorted(wanted - _committed(admin, group)):
        asked = {TopicPartition(*one): OffsetSpec.earliest() for one in missing}
        starts = [
            TopicPartition(one.topic, one.partition, start.result().offset)
            for one, start in admin.list_offsets(asked, request_timeout=TIMEOUT_S).items()
        ]
        change = [ConsumerGroupTopicPartitions(group, starts)]
        done = admin.alter_consumer_group_offsets(change, request_timeout=TIMEOUT_S)[group].result()
        for one in done.topic_partitions:
            if one.error:
                raise KafkaException(one.error)
            print(f"{one.topic}:{one.partition} had no offset, and is read again from its start.")
    print(f"Group {group} has an offset in all its {len(wanted)} partitions.")


if __name__ == "__main__":
    parser = parser_for(__doc__, "source", "target")
    parser.add_argument("group", help="the consumer group")
    run(parser, _add_offsets)
