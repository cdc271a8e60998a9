"""The driver of the Python SDK; see ``driver.py``."""

import json
import logging
import signal
import sys
import threading
from contextlib import ExitStack, suppress

from millstream import Consumer, MillstreamError, Producer, RebalanceListener, TopicPartition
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


class CommitOnRevoke(RebalanceListener):
    def __init__(self, consumer):
        self._consumer = consumer

    def on_revoke(self, partitions):
        self._consumer.commit()


class Warnings(logging.Handler):
    def __init__(self):
        super().__init__(logging.WARNING)
        self.lines = []
        logging.getLogger("millstream").addHandler(self)

    def emit(self, record):
        self.lines.append(record.getMessage())


class Commands:
    def __init__(self):
        self._warnings = Warnings()
        self._producer = self._consumer = None
        self._receipts = []
        self._poll_records_max = 0

    def producer(self, config):
        self._producer = Producer(config)

    def send(self, records, unchecked=False):
        for one in records:
            headers = [(name, decoded(value)) for name, value in one["headers"]]
            parts = {"key": decoded(one["key"]), "value": decoded(one["value"]), "headers": headers}
            try:
                receipt = self._producer.send(**one | parts)
            except MillstreamError as error:
                receipt = error
            if not unchecked:
                self._receipts.append(receipt)

    def flush(self):
        receipts, self._receipts = self._receipts, []
        for one in receipts:
            if not isinstance(one, MillstreamError):
                one.add_done_callback(result)
        self._producer.flush()
        return {"results": [result(one) for one in receipts]}

    def consumer(self, topics, config, commit_on_revoke):
        self._consumer = Consumer(config)
        self._poll_records_max = int(config.get("max.poll.records", 500))
        listener = CommitOnRevoke(self._consumer) if commit_on_revoke else None
        self._consumer.subscribe(topics, listener=listener)

    def poll(self, timeout_ms):
        return self._consume(self._poll_records_max, timeout_ms / 1000)

    def begin_read(self, count):
        """Read in the main thread, because Ctrl-C interrupts no other. Another thread runs the
        commands in the meantime, and the result of this method is the response to ``end_read``."""
        polls, server = [], threading.Thread(target=self._serve_during_read)
        with suppress(KeyboardInterrupt):
            server.start()
            try:
                polls.append(self._consume(count, None))
            finally:
                server.join()
        return {"polls": polls}

    def _serve_during_read(self):
        respond({})
        end = serve(self)
        if end is None or end["cancel"]:
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    def _consume(self, count, timeout_s):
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
            for one in self._consumer.consume(count, timeout_s)
        ]
        return {"records": records, "assignment": list(self._consumer.assignment())}

    def seek(self, topic, partition, offset):
        self._consumer.seek(TopicPartition(topic, partition), offset)

    def commit(self):
        self._consumer.commit()

    def log(self):
        lines, self._warnings.lines = self._warnings.lines, []
        return {"lines": lines}

    def close(self):
        with ExitStack() as clients:
            for client in (self._consumer, self._producer):
                if client is not None:
                    clients.callback(client.close)


def respond(answer):
    print(json.dumps(answer), flush=True)


def serve(commands):
    """Run commands until stdin closes, or until an ``end_read``, which is returned."""
    for line in sys.stdin:
        arguments = json.loads(line)
        if arguments["op"] == "end_read":
            return arguments
        try:
            answer = getattr(commands, arguments.pop("op"))(**arguments)
        except MillstreamError as error:
            answer = failure(error)
        respond(answer or {})
    return None


def main():
    signal.signal(signal.SIGINT, signal.default_int_handler)  # A background job ignores it.
    serve(Commands())


if __name__ == "__main__":
    main()
