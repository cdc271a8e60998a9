"""Seals some of the stored topics, and log lines whose columns and index a search then uses::

{"hits": {query: [[partition, offset], …]}, "counts": {service: number}}
"""

import json
from collections import Counter
from collections.abc import Sequence
from hashlib import sha256

from millstream import Admin, NewTopic, Producer, search, search_counts
from tests.compatibility.stored import PARTITIONS, Stored, as_json
from tests.sealing import wait_until_sealed
from tests.waiting import wait_until

_LINES = "lines"
_TRANSACTIONS = "transactions"
# The open transaction keeps at most two segments unsealed. They may be the only local ones, because
# the others of a snapshot have been evicted.
_OPEN_TRANSACTION_BYTES_MAX = 2 * 65_536
_FIRST_MS = 1_760_000_000_000
# Each query, and a text that only the matching lines contain.
_QUERIES = {
    "level=error": b'"error"',
    "status>=500": b": 503,",
    "5FECEB66": b"5feceb66",
    "zeitüberschreitung": rb"Zeit\u00fcberschreitung",
}


def seal_topics(address: str, topics: Sequence[str], *, with_transactions: bool) -> None:
    """Seal topics completely. The topic with transactions is sealed below its open transaction."""
    partly = [_TRANSACTIONS] if with_transactions else []
    with Admin(bootstrap_servers=address) as admin:
        admin.alter_configs({topic: {"seal.enable": "true"} for topic in [*topics, *partly]})
        wait_until_sealed(address, *topics)

        def is_mostly_sealed() -> bool:
            (usage,) = admin.describe_topic_usage(partly).topics
            return usage.disk_bytes - usage.sealed_disk_bytes <= _OPEN_TRANSACTION_BYTES_MAX

        if partly:
            wait_until(is_mostly_sealed, "the ended transactions to be sealed", pause_s=0.05)


def _line(number: int) -> dict[str, object]:
    return {
        "level": "info" if number % 9 else "error",
        "service": ("shop", "cart", "mail", "shop")[number % 4],
        "status": 200 if number % 13 else 503,
        "trace_id": sha256(b"%d" % number).hexdigest()[:32],
        "msg": "request served" if number % 100 else "Zeitüberschreitung",
    }


def store_sealed(address: str, stored: Stored) -> None:
    """Store log lines, and seal them and the topics with the most kinds of batches."""
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic(_LINES, PARTITIONS)])
        admin.wait_for_topics([_LINES])
    lines, rows = [_line(number) for number in range(900)], []
    hits: dict[str, list[list[int]]] = {query: [] for query in _QUERIES}
    with Producer(bootstrap_servers=address) as producer:
        for number, line in enumerate(lines):
            value, time_ms = json.dumps(line).encode(), _FIRST_MS + 1000 * number
            at = producer.send_and_wait(_LINES, value, partition=0, timestamp_ms=time_ms)
            rows.append([0, at.offset, *as_json(time_ms, None, value, [])])
            for query, text in _QUERIES.items():
                hits[query] += [[0, at.offset]] if text in value else []
    stored["topics"][_LINES] = rows
    stored["sealed"] = {"hits": hits, "counts": Counter(line["service"] for line in lines)}
    seal_topics(address, [_LINES, "zstd", "kafka", "retyped"], with_transactions=True)


def check_sealed(address: str, kept: Stored) -> None:
    """Check that searches find and count the sealed lines."""
    for query, places in kept["hits"].items():
        found = search(_LINES, query, bootstrap_servers=address)
        assert [[hit.partition, hit.offset] for hit in found] == places != []
    counts = search_counts(_LINES, by="service", bootstrap_servers=address)
    assert {group.values[0]: group.count for group in counts} == kept["counts"]
