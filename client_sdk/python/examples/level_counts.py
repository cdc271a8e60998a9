"""Counts the log levels of ``app-logs`` by the minute, each line once, however often it is killed.

The state is the compacted topic ``level-counts``: one record for each partition and minute. It has
the counts together with the offset that they reach, so the two never disagree. Run one at a time.
"""

import json
import os
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from millstream import Admin, Consumer, NewTopic, Producer, TopicAlreadyExistsError, TopicPartition

SERVERS = os.environ.get("MILLSTREAM_BOOTSTRAP_SERVERS", "127.0.0.1:9092")
LOGS, STATE = "app-logs", TopicPartition("level-counts", 0)


def load_windows() -> dict[bytes, Any]:
    windows = {}
    with Consumer(bootstrap_servers=SERVERS, auto_offset_reset="earliest") as consumer:
        consumer.assign([STATE])
        end = consumer.end_offsets([STATE])[STATE]
        while consumer.position(STATE) < end:
            for record in consumer.consume(1_000, timeout=0.2):
                windows[record.key] = json.loads(record.value)
    return windows


def level_of(line: bytes) -> str:
    try:
        return str(json.loads(line)["level"])
    except ValueError, TypeError, KeyError:
        return "UNKNOWN"


def count(consumer: Consumer, producer: Producer, windows: dict[bytes, Any]) -> None:
    changed = {}
    records = consumer.consume(10_000, timeout=0.2)
    for record in records:
        time = datetime.fromtimestamp(record.timestamp_ms / 1000, UTC)
        key = f"{time:%Y-%m-%dT%H:%M}/{record.partition}".encode()
        window = windows.setdefault(key, {"counts": {}, "offset": -1})
        if record.offset <= window["offset"]:
            continue  # counted before a crash that came before the commit
        level = level_of(record.value)
        window["counts"][level] = window["counts"].get(level, 0) + 1
        window["offset"] = record.offset
        changed[key] = window
    if changed:
        values = [json.dumps(window) for window in changed.values()]
        producer.send_many(STATE.topic, values, list(changed)).result()
    if records:
        consumer.commit()
    for key, window in changed.items():
        print(key.decode(), json.dumps(window["counts"], sort_keys=True), flush=True)


def main() -> None:
    with Admin(bootstrap_servers=SERVERS) as admin:
        with suppress(TopicAlreadyExistsError):
            admin.create_topics([NewTopic(STATE.topic, 1, configs={"cleanup.policy": "compact"})])
        partitions = admin.describe_topics([LOGS])[0].partitions
    windows = load_windows()
    with (
        Producer(bootstrap_servers=SERVERS) as producer,
        Consumer(
            bootstrap_servers=SERVERS,
            group_id="level-counts",
            enable_auto_commit=False,
        ) as consumer,
    ):
        consumer.assign([TopicPartition(LOGS, partition.partition) for partition in partitions])
        while True:
            count(consumer, producer, windows)


if __name__ == "__main__":
    with suppress(KeyboardInterrupt):
        main()
