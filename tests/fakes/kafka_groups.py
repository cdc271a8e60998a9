"""Kafka's requests about one group. Without a version, the newest is sent."""

from datetime import timedelta

from tests.fakes.kafka_admin import KafkaAdmin
from tests.kafka.schemas import NEWEST_VERSIONS

# A subscription to the topic "logs", and an assignment of its partition 1.
SUBSCRIPTION = b"\0\0" + b"\0\0\0\1\0\4logs" + b"\xff" * 4
ASSIGNMENT = b"\0\0" + b"\0\0\0\1\0\4logs" + b"\0\0\0\1\0\0\0\1" + b"\xff" * 4


class KafkaGroup(KafkaAdmin):
    def __init__(self, address, group_id):
        super().__init__(address)
        self.id = group_id

    def find(self, version=NEWEST_VERSIONS["find_coordinator"], **fields):
        if version < 4:
            return self.ask("find_coordinator", version, key=self.id, **fields)
        return self.ask(
            "find_coordinator", version, coordinator_keys=[self.id], **fields
        ).coordinators[0]

    def join(self, version=None, **fields):
        usual = {
            "session_timeout": timedelta(minutes=1),
            "protocol_type": "consumer",
            "protocols": [{"name": "range", "metadata": SUBSCRIPTION}],
        }
        return self.ask("join_group", version, group_id=self.id, **usual | fields)

    def ask_as(self, joined, api, version=None, **fields):
        who = {"member_id": joined.member_id, "generation_id": joined.generation_id}
        return self.ask(api, version, group_id=self.id, **who | fields)

    def sync(self, joined, version=None):
        given = [{"member_id": joined.member_id, "assignment": ASSIGNMENT}]
        return self.ask_as(joined, "sync_group", version, assignments=given)

    def stable(self, **fields):
        joined = self.join(group_instance_id="only", **fields)
        assert self.sync(joined).assignment == ASSIGNMENT
        return joined

    def poll(self, epoch, version=None, **fields):
        usual = {"member_id": "m", "subscribed_topic_names": None if epoch else ["logs"]}
        return self.ask(
            "consumer_group_heartbeat",
            version,
            group_id=self.id,
            member_epoch=epoch,
            **usual | fields,
        )

    def commit(self, offset, version=None, *, topic="logs", member=("", -1), **fields):
        """Commit an offset, and return the error code."""
        response = self.ask(
            "offset_commit",
            version,
            group_id=self.id,
            member_id=member[0],
            generation_id_or_member_epoch=member[1],
            topics=[{"name": topic, "partitions": [{"committed_offset": offset, **fields}]}],
        )
        return response.topics[0].partitions[0].error_code

    def fetch(self, version=NEWEST_VERSIONS["offset_fetch"], *, topic="logs"):
        """Fetch the committed offset of partition 0, or all offsets if ``topic`` is None."""
        asked = {
            "group_id": self.id,
            "topics": topic and [{"name": topic, "partition_indexes": [0]}],
        }
        if version < 8:
            return self.ask("offset_fetch", version, **asked)
        return self.ask("offset_fetch", version, groups=[asked]).groups[0]

    def committed(self, *version, topic="logs"):
        return self.fetch(*version, topic=topic).topics[0].partitions[0]

    def describe(self, version=None):
        (group,) = self.ask("describe_groups", version, groups=[self.id, self.id]).groups
        return group

    def describe_consumers(self, version=None):
        return self.ask("consumer_group_describe", version, group_ids=[self.id]).groups[0]

    def delete(self, version=None):
        return self.ask("delete_groups", version, groups_names=[self.id]).results[0].error_code

    def delete_offsets(self, *topics):
        named = [{"name": name, "partitions": [{"partition_index": 0}]} for name in topics]
        return self.ask("offset_delete", group_id=self.id, topics=named)
