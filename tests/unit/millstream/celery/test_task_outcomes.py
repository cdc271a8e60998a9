"""A worker settles each task that Celery abandons, so that no task is lost or runs twice."""

from types import SimpleNamespace

import pytest
from billiard.pool import ApplyResult
from celery import signals
from celery.concurrency import prefork

from millstream.celery._messages import TaskMessage
from millstream.celery._records import Outgoing, encode_envelope
from millstream.celery._worker import TaskLocks
from millstream.record.reserved_headers import CELERY_HEADER


class Job:
    """Records the outcomes of a task that the cluster would receive."""

    value = b"[]"
    headers = (
        (CELERY_HEADER, encode_envelope(Outgoing(b"", None, None, {"task": "t"}, {}), "", "q")),
    )
    attempt = 1
    lock_lost = False

    def __init__(self):
        self.outcomes = []

    def give_back(self):
        self.outcomes.append("given back")

    def release(self, delay, error):
        self.outcomes.append("released")

    def reject(self, error):
        self.outcomes.append("dead letter")


class Request:
    """A request of Celery, whose result backend is down."""

    id = "1"
    eta = time_start = _apply_result = None
    _already_cancelled = False

    def __init__(self, message, acks_late):
        self.message = message
        self.task = SimpleNamespace(acks_late=acks_late)

    def revoked(self):
        return False

    def on_failure(self):
        raise ConnectionError("the backend is down")

    on_timeout = on_failure


class Worker:
    """Stands for Celery's consumer, which has received one task."""

    def __init__(self, pool=None, *, acks_late=True):
        self.pool = pool
        channel = SimpleNamespace(unsettled={}, wait_for_outcomes=lambda: None)
        self.task_consumer = SimpleNamespace(channel=channel, cancel=lambda: None)
        self.locks = TaskLocks(self)
        self.locks.start(self)
        self.job = Job()
        receiver = SimpleNamespace(
            settle=lambda outcome: outcome(),
            accept=lambda job: job.outcomes.append("accepted"),
            confirm=lambda: self.job.outcomes.append("confirmed"),
        )
        self.message = TaskMessage(channel, receiver, self.job)
        channel.unsettled[self.message.delivery_tag] = self.message
        self.request = Request(self.message, acks_late)
        signals.task_received.send(sender=self, request=self.request)


@pytest.fixture(autouse=True)
def _own_signal_receivers(monkeypatch):
    for signal in (signals.task_received, signals.task_failure):
        monkeypatch.setattr(signal, "receivers", [])


def test_a_reconnect_gives_back_an_unstarted_task_without_using_an_attempt():
    worker = Worker()
    worker.locks.stop(worker)
    assert worker.job.outcomes == ["given back"]


def test_a_running_task_keeps_its_lock_at_a_reconnect_and_is_released_at_a_cold_shutdown():
    worker = Worker()
    worker.request.time_start = 1.0
    worker.locks.stop(worker)
    assert worker.job.outcomes == []
    worker.locks.shutdown(worker)
    assert worker.job.outcomes == ["released"]


def test_a_task_that_celery_has_cancelled_is_released():
    worker = Worker()
    worker.request.time_start = 1.0
    worker.request._already_cancelled = True
    worker.locks.stop(worker)
    assert worker.job.outcomes == ["released"]


@pytest.mark.parametrize("is_written", [False, True])
def test_a_task_is_given_back_only_if_no_child_process_has_received_it(is_written):
    jobs = {}
    pool = prefork.TaskPool(1)
    pool._pool = SimpleNamespace(_cache=jobs)
    pool.flush = jobs.clear
    worker = Worker(pool)
    result = ApplyResult(jobs, None)
    result._write_to = SimpleNamespace(_is_alive=lambda: True) if is_written else None
    worker.request._apply_result = lambda: result

    pool.flush()
    worker.locks.stop(worker)

    assert worker.job.outcomes == ([] if is_written else ["given back"])


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_prefetched_task_starts_only_with_its_lock(is_lost):
    worker = Worker()
    worker.job.lock_lost = is_lost
    assert worker.request.revoked() == is_lost


@pytest.mark.parametrize("handler", ["on_failure", "on_timeout"])
def test_a_task_whose_failure_cannot_be_recorded_becomes_a_dead_letter(handler):
    worker = Worker()
    with pytest.raises(ConnectionError):
        getattr(worker.request, handler)()
    assert worker.job.outcomes == ["dead letter"]


@pytest.mark.parametrize(("requeue", "outcome"), [(False, "dead letter"), (True, "released")])
def test_a_rejected_task_is_never_discarded(requeue, outcome):
    worker = Worker()
    worker.message.on_reject(requeue=requeue)
    assert worker.job.outcomes == [outcome]


def test_without_acks_late_a_task_waits_until_its_acknowledgement_is_confirmed():
    worker = Worker(acks_late=False)
    worker.message.on_ack()
    assert worker.job.outcomes == ["accepted", "confirmed"]
