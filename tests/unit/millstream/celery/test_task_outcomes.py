"""A worker settles each task that Celery abandons, so that no task is lost or runs twice."""

from types import SimpleNamespace

import pytest
from billiard.pool import ApplyResult
from celery import Task, signals
from celery.concurrency import prefork
from celery.exceptions import Reject
from celery.worker import state

from millstream.celery._dead_letter_errors import is_reported, without_task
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
        self.error = without_task(error, "t", None)

    def reject(self, error):
        self.outcomes.append("dead letter")
        self.error = without_task(error, "t", None)


class Request:
    """A request of Celery, whose result backend is down."""

    id = "1"
    eta = time_start = _apply_result = None
    _already_cancelled = False

    def __init__(self, message, acks_late, strategy):
        self.message = message
        self.task = SimpleNamespace(acks_late=acks_late, Strategy=strategy)

    def revoked(self):
        return False

    def on_failure(self):
        raise ConnectionError("the backend is down")

    on_timeout = on_failure


def announce(worker):
    signals.task_received.send(sender=worker, request=worker.request)


class Worker:
    """Stands for Celery's consumer, which has received one task."""

    def __init__(self, pool=None, *, acks_late=True, strategy=Task.Strategy, on_message=announce):
        self.pool = pool
        self.create_task_handler = lambda: lambda _message: on_message(self)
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
        self.request = Request(self.message, acks_late, strategy)
        self.create_task_handler()(self.message)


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
    assert not is_reported(worker.job.error)


@pytest.mark.parametrize(("requeue", "outcome"), [(False, "dead letter"), (True, "released")])
def test_a_rejected_task_is_never_discarded(requeue, outcome):
    worker = Worker()
    worker.message.on_reject(requeue=requeue)
    assert worker.job.outcomes == [outcome]


def test_without_acks_late_a_task_waits_until_its_acknowledgement_is_confirmed():
    worker = Worker(acks_late=False)
    worker.message.on_ack()
    assert worker.job.outcomes == ["accepted", "confirmed"]


@pytest.mark.parametrize("on_message", [announce, lambda _: None])
@pytest.mark.parametrize(("exit_code", "outcome"), [(None, "given back"), (0, "released")])
def test_a_task_of_a_custom_strategy_keeps_its_lock_until_the_pool_has_stopped(
    on_message, exit_code, outcome, monkeypatch
):
    worker = Worker(strategy="batches:Strategy", on_message=on_message)
    monkeypatch.setattr(state, "should_terminate", exit_code)
    worker.locks.stop(worker)
    assert worker.message.request is not None  # Otherwise closing the channel would release it.
    assert worker.job.outcomes == []
    worker.locks.shutdown(worker)
    assert worker.job.outcomes == [outcome]


def test_a_task_of_a_strategy_that_wraps_the_default_one_is_given_back_at_once():
    def reserve(worker):
        announce(worker)
        state.reserved_requests.add(worker.request)

    worker = Worker(strategy="tracing:Strategy", on_message=reserve)
    worker.locks.stop(worker)
    assert worker.job.outcomes == ["given back"]


@pytest.mark.parametrize("celery_reports", [False, True])
def test_the_error_of_a_rejected_task_shows_whether_celery_has_reported_it(
    celery_reports, monkeypatch
):
    def on_failure(request, exc_info):
        if celery_reports:
            signals.task_failure.send(sender=None, task_id="1", exception=exc_info.exception)
        request.message.on_reject(requeue=False)

    monkeypatch.setattr(Request, "on_failure", on_failure)
    worker = Worker()
    worker.request.on_failure(SimpleNamespace(exception=Reject("not now")))
    assert worker.job.error.endswith(": not now")
    assert is_reported(worker.job.error) == celery_reports


@pytest.mark.parametrize("is_soft", [False, True])
def test_a_requeued_task_counts_as_reported_only_after_its_hard_time_limit(is_soft, monkeypatch):
    monkeypatch.setattr(Request, "on_timeout", lambda *_, **__: None)
    worker = Worker()
    worker.request.on_timeout(soft=is_soft, timeout=1)
    worker.message.on_reject(requeue=True)
    assert is_reported(worker.job.error) != is_soft
