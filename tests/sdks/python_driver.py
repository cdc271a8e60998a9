"""The driver of the Python SDK; see ``driver.py``."""

import json
import sys

from millstream import Consumer, MillstreamError, Producer, TopicPartition
from tests.sdks.driver import decoded, encoded


def failure(error):
    return {"error": {"reason": error.code, "message": str(error), "retriable": error.retriable}}


def result(receipt):
    if isinstance(receipt, MillstreamError):
        return failure(receipt)
    try:
        metadata = receipt.result()
    except MillstreamError as error:
        return failure(error)
    return {"partition": metadata.partition, "offset": metadata.offset}


class Commands:
    def __init__(self):
        self._producer = self._consumer = None
        self._receipts = []

    def producer(self, config):
        self._producer = Producer(config)

    def send(self, records):
        for one in records:
            headers = [(name, decoded(value)) for name, value in one["headers"]]
            parts = {"key": decoded(one["key"]), "value": decoded(one["value"]), "headers": headers}
            try:
                self._receipts.append(self._producer.send(**one | parts))
            except MillstreamError as error:
                self._receipts.append(error)

    def flush(self):
        self._producer.flush()
        receipts, self._receipts = self._receipts, []
        return {"results": [result(one) for one in receipts]}

    def consumer(self, topics, config):
        self._consumer = Consumer(config)
        self._consumer.subscribe(topics)

    def poll(self, timeout_ms):
        records = [
            {
                "topic": one.topic,
                "partition": one.partition,
                "offset": one.offset,
                "timestamp_ms": one.timestamp_ms,
                "key": encoded(one.key),
                "value": encoded(one.value),
                "headers": [[name, encoded(value)] for name, value in one.headers],
            }
            for some in self._consumer.getmany(timeout_ms=timeout_ms).values()
            for one in some
        ]
        return {"records": records, "assignment": list(self._consumer.assignment())}

    def seek(self, topic, partition, offset):
        self._consumer.seek(TopicPartition(topic, partition), offset)

    def commit(self):
        self._consumer.commit()

    def close(self):
        for client in (self._producer, self._consumer):
            if client is not None:
                client.close()


def main():
    commands = Commands()
    for line in sys.stdin:
        arguments = json.loads(line)
        try:
            answer = getattr(commands, arguments.pop("op"))(**arguments)
        except MillstreamError as error:
            answer = failure(error)
        print(json.dumps(answer or {}), flush=True)


if __name__ == "__main__":
    main()
