"""What aiokafka has kept of kafka-python: keyword arguments, records and listeners."""

import ssl

from tests.kafka.clients.client import Record
from tests.kafka.clients.members import HEARTBEAT_MS

READING = {"auto_offset_reset": "earliest", "fetch_max_wait_ms": 100}


def keywords(client, settings=None):
    given = {key.replace(".", "_"): value for key, value in (settings or {}).items()}
    if tls := client.tls:
        context = ssl.create_default_context(cafile=tls["ssl.ca.location"])
        context.load_cert_chain(tls["ssl.certificate.location"], tls["ssl.key.location"])
        given |= {"security_protocol": "SSL", "ssl_context": context}
    return {"bootstrap_servers": client.bootstrap, **given}


def member_keywords(client, group, instance):
    own = {"group_id": group, "group_instance_id": instance, "heartbeat_interval_ms": HEARTBEAT_MS}
    return keywords(client) | READING | own


def send(producer, topic, one):
    more = {"headers": list(one.headers), "timestamp_ms": one.timestamp_ms}
    return producer.send(topic, one.value, one.key, partition=0, **more)


def record(message):
    headers = tuple(message.headers)
    return Record(message.key, message.value, headers, message.timestamp, message.offset)


def listener(base, member):
    class Listener(base):
        def on_partitions_assigned(self, assigned):
            member.gain(one.partition for one in assigned)

        def on_partitions_revoked(self, revoked):
            member.lose(one.partition for one in revoked)

    return Listener()


def note(member, polled):
    member.read += [(one.partition, one.offset) for some in polled.values() for one in some]
