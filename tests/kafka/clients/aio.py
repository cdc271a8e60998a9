"""aiokafka."""

import asyncio

from aiokafka import (
    AIOKafkaConsumer,
    AIOKafkaProducer,
    ConsumerRebalanceListener,
    TopicPartition,
    admin,
)
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType
from aiokafka.errors import KafkaError, for_code

from tests.kafka.clients.client import TIMEOUT_S, Client
from tests.kafka.clients.keywords import (
    READING,
    keywords,
    listener,
    member_keywords,
    note,
    record,
    send,
)
from tests.kafka.clients.members import ThreadMember


def _blocking(function):
    def run(*given, **named):
        return asyncio.run(asyncio.wait_for(function(*given, **named), TIMEOUT_S))

    return run


class Aio(Client):
    name = "aiokafka"
    lacks = ("cooperative_rebalancing", "groups_of_kip_848", "deleting_groups")
    error = KafkaError

    @_blocking
    async def produce(self, topic, records, settings):
        async with AIOKafkaProducer(**keywords(self, settings)) as producer:
            await asyncio.gather(*[await send(producer, topic, one) for one in records])

    @_blocking
    async def consume(self, topic, count, isolation="read_uncommitted"):
        given = keywords(self, {"isolation.level": isolation})
        async with AIOKafkaConsumer(topic, **given, **READING) as consumer:
            return [record(await consumer.getone()) for _ in range(count)]

    @_blocking
    async def offset_at(self, topic, timestamp_ms):
        partition = TopicPartition(topic, 0)
        async with AIOKafkaConsumer(topic, **keywords(self), **READING) as consumer:
            return (await consumer.offsets_for_times({partition: timestamp_ms}))[partition].offset

    def member(self, topic, group, protocol="classic", instance=None):
        async def run(member):
            consumer = AIOKafkaConsumer(**member_keywords(self, group, instance))
            consumer.subscribe([topic], listener=listener(ConsumerRebalanceListener, member))
            async with consumer:
                while not member.stopping.is_set():
                    note(member, await consumer.getmany(timeout_ms=50))

        return ThreadMember(_blocking(run))

    @_blocking
    async def transaction(self, topic, values, commit=True, group=None, meanwhile=lambda: None):
        producer = AIOKafkaProducer(**keywords(self), transactional_id=topic)
        try:  # ``async with`` would not stop a producer whose start fails.
            await producer.start()
            await producer.begin_transaction()
            await asyncio.gather(*[await producer.send(topic, one) for one in values])
            if group:
                await producer.send_offsets_to_transaction({TopicPartition(topic, 0): 7}, group)
            await asyncio.to_thread(meanwhile)
            await (producer.commit_transaction if commit else producer.abort_transaction)()
        finally:
            await producer.stop()

    @_blocking
    async def _ask(self, method, *given):
        client = admin.AIOKafkaAdminClient(**keywords(self))
        try:
            await client.start()
            return await getattr(client, method)(*given)
        finally:
            await client.close()

    def replicas(self, topic):
        (found,) = self._ask("describe_topics", [topic])
        return {one["partition"]: (one["leader"], one["replicas"]) for one in found["partitions"]}

    def create_topic(self, topic, partitions, replicas, configs):
        new = admin.NewTopic(topic, partitions, replicas, topic_configs=configs)
        ((_, code, message),) = self._ask("create_topics", [new]).topic_errors
        if code:
            raise for_code(code)(message)

    def grow_topic(self, topic, partitions):
        self._ask("create_partitions", {topic: admin.NewPartitions(partitions)})

    def delete_topic(self, topic):
        self._ask("delete_topics", [topic])

    def config(self, topic, key):
        (answer,) = self._ask("describe_configs", [ConfigResource(ConfigResourceType.TOPIC, topic)])
        return next(value for name, value, *_ in answer.resources[0][-1] if name == key)

    def set_config(self, topic, key, value):
        self._ask("alter_configs", [ConfigResource(ConfigResourceType.TOPIC, topic, {key: value})])

    def delete_records(self, topic, before):
        self._ask("delete_records", {TopicPartition(topic, 0): admin.RecordsToDelete(before)})

    def groups(self):
        return [name for name, *_ in self._ask("list_consumer_groups")]

    def describe_group(self, group):
        (answer,) = self._ask("describe_consumer_groups", [group])
        members = answer.to_object()["groups"][0]["members"]
        offsets = self._ask("list_consumer_group_offsets", group)
        return len(members), {place.partition: one.offset for place, one in offsets.items()}
