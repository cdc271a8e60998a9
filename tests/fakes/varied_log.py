"""A partition with every kind of batch that sealing treats differently."""

from millstream import Admin, Producer
from tests.sealing import wait_until_sealed
from tests.waiting import wait_until

# The first records are one small batch each, so sealing merges those around this offset.
MERGED_OFFSET = 10


def write_varied_log(servers: str, topic: str) -> list[bytes]:
    """Write to the first partition, and return the committed values. Value N has the time N
    seconds."""
    values: list[bytes] = []

    def send(producer: Producer, count: int, padding: int = 0) -> None:
        for number in range(len(values), len(values) + count):
            values.append(b"line %d." % number + b"x" * padding)
            key, headers = (b"key", [("name", b"%d" % number)]) if number % 3 else (None, [])
            producer.send(topic, values[-1], key, headers, 0, number * 1000)
        producer.flush()

    with (
        Admin(bootstrap_servers=servers) as admin,
        Producer(bootstrap_servers=servers) as plain,
        Producer(bootstrap_servers=servers, compression_type="gzip") as compressing,
        Producer(bootstrap_servers=servers, transactional_id=topic) as transactional,
    ):
        for _ in range(30):
            send(plain, 1, 500)
        transactional.begin_transaction()
        transactional.send_and_wait(topic, b"aborted", partition=0, timestamp_ms=1)
        transactional.abort_transaction()
        with transactional.transaction():
            for _ in range(8):
                send(transactional, 2)
        wait_until(lambda: admin.describe_transaction(topic).state.startswith("complete"))
        send(compressing, 60, 10_000)
    return values


def seal_topic(servers: str, topic: str) -> None:
    """Turn sealing on, and wait for it. The nodes must have the settings ``SEAL_AT_ONCE``."""
    with Admin(bootstrap_servers=servers) as admin:
        admin.alter_configs({topic: {"seal.enable": "true"}})
    wait_until_sealed(servers, topic)
