"""Books each transfer as a debit and a credit, in one transaction with the group's offsets.

The bank runs as a process, so that a test can kill it together with its cluster.
"""

import itertools
import json
import os
import subprocess
import sys
import threading
import time
from contextlib import contextmanager, suppress

from millstream import Consumer, Producer, TransactionAbortedError


@contextmanager
def running(client, journal, *jobs):
    """Run the jobs "order" and "book". They append their acknowledged records to the journal."""
    line = [sys.executable, "-P", __file__, json.dumps(client), *jobs]
    with journal.open("ab") as file, subprocess.Popen(line, stdin=subprocess.PIPE, stdout=file):
        yield


def acknowledged(journal):
    """Return the topic, partition, offset, value and acknowledgement time of each record."""
    return [json.loads(line) for line in journal.read_text().split("\n")[:-1]]


def _send(producer, topic, values):
    receipts = [producer.send(topic, value, key=value) for value in values]
    stored = zip((receipt.result() for receipt in receipts), values, strict=True)
    return [(topic, place.partition, place.offset, value) for place, value in stored]


def _note(records):
    for record in records:
        os.write(1, f"{json.dumps([*record, time.time() * 1000])}\n".encode())


def _order(client):
    with Producer(**client) as producer:
        for number in itertools.count(step=3):
            values = [str(number + index) for index in range(3)]
            _note(_send(producer, "transfers", values) + _send(producer, "logs", values))
            time.sleep(0.02)


def _book(client):
    group = {"group_id": "bank", "auto_offset_reset": "earliest", "enable_auto_commit": False}
    with (
        Producer(**client, transactional_id="bank") as producer,
        Consumer("transfers", **client, **group) as consumer,
    ):
        while True:
            with suppress(TransactionAbortedError):
                with producer.transaction(consumer, max_records=50) as records:
                    values = [record.value.decode() for record in records]
                    sent = _send(producer, "debits", values) + _send(producer, "credits", values)
                _note(sent)
            with suppress(InterruptedError), producer.transaction():
                _send(producer, "debits", ["aborted"])
                raise InterruptedError


if __name__ == "__main__":
    for name in sys.argv[2:]:
        job = {"order": _order, "book": _book}[name]
        threading.Thread(target=job, args=[json.loads(sys.argv[1])]).start()
    sys.stdin.read()
    os._exit(0)
