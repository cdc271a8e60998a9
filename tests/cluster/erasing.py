"""Leaks a secret, runs commands, and reads what is left, for the tests of erasures."""

import json

from millstream import Consumer, Producer, TopicPartition
from millstream_server.cli.main import main

SECRET = "hunter2zqxj"


def command_runner(capsys):
    """Return a function that runs a command, checks its exit code, and returns its output."""

    def run(cluster, *arguments, fails=False):
        capsys.readouterr()
        code = main([*arguments, "-b", cluster.bootstrap_servers])
        output = "".join(capsys.readouterr())
        assert fails is None or bool(code) == fails, output
        return output

    return run


def client(cluster):
    return {"bootstrap.servers": cluster.bootstrap_servers}


def leak(producer, topic, secret=SECRET):
    """Send one batch of 30 lines, of which every tenth has the secret."""
    for number in range(30):
        user = secret if number % 10 == 9 else "ann"
        producer.send(topic, json.dumps({"message": f"login {number}", "user": user}).encode())
    producer.flush()


def write(cluster, topic, secret=SECRET, codec="zstd"):
    with Producer(client(cluster), compression_type=codec, linger_ms=10_000) as producer:
        leak(producer, topic, secret)


def consumed(cluster, topic):
    """Return the committed values by offset."""
    partition, values = TopicPartition(topic, 0), {}
    with Consumer(
        client(cluster), auto_offset_reset="earliest", isolation_level="read_committed"
    ) as consumer:
        consumer.assign([partition])
        end_offset = consumer.end_offsets([partition])[partition]
        while consumer.position(partition) < end_offset:
            for record in consumer.getmany(timeout_ms=100).get(partition, ()):
                values[record.offset] = record.value
    return values
