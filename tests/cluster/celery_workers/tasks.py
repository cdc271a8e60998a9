"""The Celery application of the tests. It does not import Millstream, as no application needs to.

The variable ``SETTINGS`` holds Celery's settings as JSON. Every task appends a line to the file
``JOURNAL`` when it starts, and a task that waits does so until a file with its label exists.
"""

import json
import os
import signal
import time
from pathlib import Path

from celery import Celery
from celery.exceptions import Reject
from celery.worker.control import control_command
from kombu import Connection, Exchange, Queue
from kombu.common import Broadcast

JOURNAL = Path(os.environ["JOURNAL"])
settings = json.loads(os.environ["SETTINGS"])
app = Celery(broker=settings.pop("broker_url"))
if settings.pop("with_exchanges", False):
    media = Exchange("media", type="topic")
    settings["task_queues"] = [
        Queue("celery"),
        Queue("videos", media, "video.#"),
        Queue("large files/ü", media, "*.large"),
        Queue("mail", Exchange("post"), "letter"),
        Broadcast("everyone"),
    ]
app.conf.update(settings)


def note(task, label):
    request = task.request
    line = {"label": label, "worker": request.hostname, "pid": os.getpid(), "time": time.time()}
    with JOURNAL.open("a") as file:
        file.write(json.dumps(line) + "\n")


def is_allowed(label):
    return (JOURNAL.parent / label).exists()


def wait_until_allowed(task, label):
    note(task, label)
    while not is_allowed(label):
        time.sleep(0.05)


@app.task(bind=True, name="mark")
def mark(self, label):
    note(self, label)
    return label


@app.task(name="add")
def add(left, right):
    return left + right


@app.task(name="total")
def total(numbers):
    return sum(numbers)


@app.task(bind=True, name="wait")
def wait(self, label):
    wait_until_allowed(self, label)


@app.task(bind=True, name="wait_then_retry")
def wait_then_retry(self, label):
    wait_until_allowed(self, label)
    if not self.request.retries:
        raise self.retry(countdown=0)


@app.task(bind=True, name="hold_producer")
def hold_producer(self, label):
    with app.producer_pool.acquire(block=True):
        wait_until_allowed(self, label)


@app.task(name="connect_to")
def connect_to(url):
    Connection(url, connect_timeout=1).ensure_connection(max_retries=0)


@app.task(bind=True, name="flaky")
def flaky(self, label, failures, countdown):
    note(self, label)
    if self.request.retries < failures:
        raise self.retry(countdown=countdown)
    mark.delay(f"{label}-done")


@app.task(bind=True, name="crash")
def crash(self, label):
    note(self, label)
    if not is_allowed(label):
        os.kill(os.getpid(), signal.SIGKILL)


@app.task(bind=True, name="reject")
def reject(self, label, requeue):
    note(self, label)
    if not self.request.delivery_info["redelivered"]:
        raise Reject("not now", requeue=requeue)


@control_command()
def lose_connection(state):
    """Raise a connection error in the worker's event loop, so that Celery reconnects."""

    def fail():
        raise state.consumer.connection_errors[0]("the test has cut the connection")

    state.consumer.hub.call_soon(fail)
