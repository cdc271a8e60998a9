"""Writes or reads one Avro record with confluent-kafka's serializers and a schema registry.

Usage: BOOTSTRAP REGISTRY TOPIC write SCHEMA RECORD, or BOOTSTRAP REGISTRY TOPIC read. The record is
JSON, and ``read`` prints the topic's first record.
"""

import json
import sys

from confluent_kafka import OFFSET_BEGINNING, DeserializingConsumer, SerializingProducer
from confluent_kafka import TopicPartition as Partition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer

bootstrap, url, topic, action, *rest = sys.argv[1:]
registry = SchemaRegistryClient({"url": url})
settings = {"bootstrap.servers": bootstrap}
if action == "write":
    schema, record = rest
    serializer = AvroSerializer(registry, schema)
    producer = SerializingProducer(settings | {"value.serializer": serializer})
    producer.produce(topic, value=json.loads(record), partition=0)
    producer.flush()
else:
    deserializer = AvroDeserializer(registry)
    consumer = DeserializingConsumer(
        settings | {"group.id": "readers", "value.deserializer": deserializer}
    )
    consumer.assign([Partition(topic, 0, OFFSET_BEGINNING)])
    print(json.dumps(consumer.poll().value()))
    consumer.close()
