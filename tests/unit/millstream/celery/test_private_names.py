"""A worker does not start with a version of Celery that lacks a private name that it needs."""

from types import SimpleNamespace

import pytest
from billiard.pool import ApplyResult
from billiard.process import BaseProcess
from celery.concurrency import prefork
from celery.exceptions import ImproperlyConfigured
from celery.worker.consumer import Consumer
from celery.worker.request import Request

from millstream.celery._worker import TaskLocks, extend


@pytest.mark.parametrize(
    ("owner", "name"),
    [
        (Request, "_already_cancelled"),
        (Request, "_apply_result"),
        (ApplyResult, "_write_to"),
        (BaseProcess, "_is_alive"),
    ],
)
def test_a_missing_name_stops_the_worker_before_it_consumes(owner, name, monkeypatch):
    pool = prefork.TaskPool(1)
    pool._pool = SimpleNamespace(_cache={})
    consumer = SimpleNamespace(pool=pool, create_task_handler=None)
    monkeypatch.delattr(owner, name)

    with pytest.raises(ImproperlyConfigured, match=f"{owner.__name__}.{name} is missing"):
        TaskLocks(consumer).start(consumer)


def test_a_missing_name_of_the_consumer_stops_the_worker_before_it_starts(monkeypatch):
    monkeypatch.delattr(Consumer, "_limit_post_eta")
    with pytest.raises(ImproperlyConfigured, match=r"Consumer\._limit_post_eta is missing"):
        extend(None)
