"""Writes to every partition of a topic over Kafka's protocol, and reads the records in a group.

python -m tests.cluster.kubelet.kafka_client TOPIC SERVERS PROPERTIES_FILE
"""

import sys
import time
from secrets import token_hex

from confluent_kafka import Consumer, Producer

from millstream_server.cli.invocation.properties import read_properties_file

_PATIENCE_S = 120


def main(topic: str, servers: str, properties: str) -> None:
    """Exit with an error unless every record is read."""
    config = {**read_properties_file(properties), "bootstrap.servers": servers}
    if token := config.pop("token", ""):
        config |= {
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": "PLAIN",
            "sasl.username": "token",
            "sasl.password": token,
        }
    producer = Producer(config)
    unread = set()
    for partition in producer.list_topics(topic, _PATIENCE_S).topics[topic].partitions:
        value = token_hex().encode()
        producer.produce(topic, value, partition=partition)
        unread.add(value)
    if not unread or producer.flush(_PATIENCE_S):
        sys.exit("the records were not written")
    consumer = Consumer({**config, "group.id": token_hex(), "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    deadline_s = time.monotonic() + _PATIENCE_S
    while unread and time.monotonic() < deadline_s:
        if (record := consumer.poll(1)) is not None:
            unread.discard(record.value())
    consumer.close()
    if unread:
        sys.exit(f"{len(unread)} records were not read")


if __name__ == "__main__":
    main(*sys.argv[1:])
