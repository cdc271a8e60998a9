"""Writes an alert for each error line of ``app-logs`` exactly once, however often it is killed.

Each transaction commits the alerts together with the offsets of the lines that caused them. To run
several instances, give each its own name as an argument.
"""

import json
import os
import sys
from contextlib import suppress

from millstream import Consumer, ConsumerRecord, Producer

SERVERS = os.environ.get("MILLSTREAM_BOOTSTRAP_SERVERS", "127.0.0.1:9092")
INSTANCE = sys.argv[1] if len(sys.argv) > 1 else "error-alerts-1"


def alert_for(line: bytes) -> str | None:
    with suppress(ValueError, TypeError, KeyError):
        fields = json.loads(line)
        if fields["level"] == "ERROR":
            return f"error in {fields['logger']}"
    return None


def main() -> None:
    def handle(record: ConsumerRecord) -> None:
        if alert := alert_for(record.value):
            producer.send("alerts", alert, key=record.key)

    def report(records: list[ConsumerRecord]) -> None:
        print(f"committed {len(records)} lines", flush=True)

    with (
        Producer(bootstrap_servers=SERVERS, transactional_id=INSTANCE) as producer,
        Consumer(
            "app-logs",
            bootstrap_servers=SERVERS,
            group_id="error-alerts",
            group_instance_id=INSTANCE,
            enable_auto_commit=False,
        ) as consumer,
    ):
        producer.process(consumer, handle, on_commit=report)


if __name__ == "__main__":
    with suppress(KeyboardInterrupt):
        main()
