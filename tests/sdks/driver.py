"""An SDK of any language behind one interface: a small program that tests talk to in JSON lines.

``make -C client_sdk/LANGUAGE driver`` builds that program as ``build/driver``. It uses only the
public interface of its SDK, has at most one open producer and one open consumer, and answers
each line of stdin with one line on stdout:

    {"op": "producer", "config": {…}}                   {}
    {"op": "send", "records": [RECORD, …],              {}, without waiting for the brokers
     "unchecked": false}
    {"op": "flush"}                                     {"results": [RESULT, …]} since the last one
    {"op": "consumer", "topics": […], "config": {…},    {}
     "commit_on_revoke": false}
    {"op": "poll", "timeout_ms": 100}                   POLL
    {"op": "cancelled_poll"}                            {}, after a poll that was cancelled before
    {"op": "begin_read", "count": 10}                   {}, without waiting for the records
    {"op": "end_read", "cancel": false}                 {"polls": [POLL, …]}
    {"op": "seek", "topic", "partition", "offset"}      {}
    {"op": "commit"}                                    {}, once all that was polled is committed
    {"op": "log"}                                       {"lines": […]}: warnings since the last one
    {"op": "close"}                                     {}; the program ends when stdin does

``config`` has Kafka's keys, with strings as values. A RECORD has ``topic``, ``key`` and ``value``
(Base64 or null), ``headers`` ([name, Base64 or null] each), ``partition`` and ``timestamp_ms``
(both may be missing in a send) and, when it is polled, ``offset``. A RESULT has ``partition`` and
``offset`` (null if not known), or ``error``. A command that fails is answered with ``error`` too:
``{"reason": "UNKNOWN_TOPIC", "message": "…", "retriable": true}``. For a denial, the Go, TypeScript
and Java drivers add ``principal``, ``operation``, ``resourceType`` and ``resource``.

``flush`` begins to wait for the receipts, with a callback or in another thread, and then calls the
SDK's flush, which ends the wait for linger.ms. The driver never looks at the receipts of an
``unchecked`` send, so only an ``error`` of ``flush`` or ``close`` can report their failures.

A POLL is the result of one read call: ``{"records": [RECORD, …], "assignment": [[topic, partition],
…]}``. After ``begin_read``, the driver reads without a timeout until it has ``count`` records, in
as few calls as its SDK allows, and runs other commands concurrently. ``end_read`` waits for those
records, or cancels the waiting call in the language's usual way.
"""

import json
import subprocess
import time
from base64 import b64decode, b64encode
from collections import defaultdict
from contextlib import ExitStack, contextmanager

from tests.sdks.languages import driver_command

PATIENCE_S = 60


def encoded(data):
    return None if data is None else b64encode(data).decode()


def decoded(text):
    return None if text is None else b64decode(text)


def record(topic, value, key=None, **others):
    return {"topic": topic, "key": encoded(key), "value": encoded(value), "headers": [], **others}


def values(records):
    return [decoded(one["value"]) for one in records]


def poll_until(condition, *drivers):
    """Poll in turn until the condition holds."""
    deadline_s = time.monotonic() + PATIENCE_S
    while not condition():
        seen = [(len(one.records), one.assignment) for one in drivers]
        assert time.monotonic() < deadline_s, f"records and partitions so far: {seen}"
        for driver in drivers:
            driver.poll()


class DriverError(Exception):
    """A command failed in the SDK."""


class Driver:
    """A running driver. Settings are given with underscores, and None keeps the SDK's default."""

    def __init__(self, process, bootstrap_servers):
        self._bootstrap_servers = bootstrap_servers
        self._process = process
        self.pid = self._process.pid
        # All that was polled, and the partitions at the last poll.
        self.records = []
        self.assignment = set()

    def ask(self, op, **arguments):
        print(json.dumps({"op": op, **arguments}), file=self._process.stdin, flush=True)
        line = self._process.stdout.readline()
        assert line, f"the driver ended with {self._process.wait()}"
        answer = json.loads(line)
        if "error" in answer:
            raise DriverError(answer["error"])
        return answer

    def _config(self, keys):
        keys = {"bootstrap_servers": self._bootstrap_servers, **keys}
        given = {key: value for key, value in keys.items() if value is not None}
        return {key.replace("_", "."): str(value) for key, value in given.items()}

    def producer(self, **keys):
        self.ask("producer", config=self._config(keys))
        return self

    def consumer(self, *topics, commit_on_revoke=False, **keys):
        keys = {"auto_offset_reset": "earliest", "enable_auto_commit": "false", **keys}
        config = self._config(keys)
        self.ask("consumer", topics=topics, config=config, commit_on_revoke=commit_on_revoke)
        return self

    def send(self, records):
        self.ask("send", records=list(records))

    def send_unchecked(self, records):
        self.ask("send", records=list(records), unchecked=True)

    def warnings(self, text):
        """Return the warnings with this text that the SDK has logged since the last call."""
        return [line for line in self.ask("log")["lines"] if text in line]

    def flush(self):
        return self.ask("flush")["results"]

    def deliver(self, records):
        """Send and flush; every record must be acknowledged."""
        self.send(records)
        results = self.flush()
        failed = [one for one in results if "error" in one]
        assert not failed, f"{len(failed)} records failed, the first with {failed[0]['error']}"
        return results

    def poll(self):
        self._keep(self.ask("poll", timeout_ms=50))

    def end_read(self, *, cancel=False):
        """Finish a ``begin_read``, and return the result of each call that it completed."""
        polls = self.ask("end_read", cancel=cancel)["polls"]
        for one in polls:
            self._keep(one)
        return polls

    def _keep(self, answer):
        self.records += answer["records"]
        self.assignment = {tuple(one) for one in answer["assignment"]}

    def read(self, count):
        """Poll until there are at least so many records, and take them all."""
        poll_until(lambda: len(self.records) >= count, self)
        taken, self.records = self.records, []
        return taken

    def close(self):
        """Close the clients; nothing of them may keep the program alive."""
        self.ask("close")
        self._process.stdin.close()
        assert self._process.wait(PATIENCE_S) == 0


class DriverPool:
    """Lends drivers, and uses their processes again: to start one takes longer than most tests."""

    def __init__(self, session):
        self._session = session
        self._idle = defaultdict(list)

    @contextmanager
    def lend(self, language, bootstrap_servers):
        idle, failures = self._idle[language], self._session.testsfailed
        process = idle.pop() if idle else _start(language)
        driver = Driver(process, bootstrap_servers)
        with ExitStack() as unless_kept:
            unless_kept.callback(_kill, process)
            yield driver
            if process.poll() is None and self._session.testsfailed == failures:
                driver.ask("close")
                idle.append(process)
                unless_kept.pop_all()

    def close(self):
        for processes in self._idle.values():
            for process in processes:
                _kill(process)


def _start(language):
    return subprocess.Popen(
        driver_command(language), stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8"
    )


def _kill(process):
    with process:
        process.kill()
