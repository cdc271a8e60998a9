"""A dead letter is reported as the failure of its task, unless Celery has done so."""

import json
import pickle
from types import SimpleNamespace

import pytest
from celery import Celery
from celery.exceptions import NotRegistered

from millstream.celery import DeadLetterError
from millstream.celery._records import Outgoing, encode_envelope
from millstream.celery._task_failures import report_failure

EXPIRED = "the lock expired"
WORKFLOW = {"errbacks": [{"task": "errback", "args": [], "kwargs": {}, "options": {}}]}
BODY = json.dumps([[], {}, WORKFLOW]).encode()


class Site:
    def __init__(self, backend):
        self.app = Celery(set_as_current=False, backend=backend, broker="memory://")
        self.errors = errors = []

        @self.app.task(name="errback", shared=False)
        def errback(request, exc, traceback):
            errors.append(exc)

        @self.app.task(name="t", shared=False)
        def task():
            pass

    def report(self, error, body=BODY, content_type="application/json", **headers):
        headers = headers or {"task": "t", "id": "1"}
        envelope = encode_envelope(Outgoing(b"", content_type, "binary", headers, {}), "", "q")
        pairs = [("celery", envelope), ("millstream-error", error.encode())]
        letter = SimpleNamespace(topic="celery.q.failed", value=body, headers=pairs)
        report_failure(SimpleNamespace(app=self.app, event_dispatcher=None), letter)

    @property
    def result(self):
        return self.app.AsyncResult("1")


@pytest.fixture
def site(tmp_path):
    return Site(f"file://{tmp_path}")


# Stored dead letters have these errors, so their texts must not change.
@pytest.mark.parametrize(
    "error",
    [
        EXPIRED,
        "t[1]: the task was requeued, because it lost its process or raised Reject",
        "t[1]: the worker shut down while the task was running",
        "t[1]: the worker rejected the task: its failure could not be recorded: OSError()",
        "t[1]: the worker rejected the task: it is not registered, or its message is invalid",
    ],
)
def test_a_dead_letter_fails_its_task(site, error):
    site.report(error)
    assert site.result.state == "FAILURE"
    assert isinstance(site.result.result, DeadLetterError)
    assert str(site.result.result).endswith(error.removeprefix("t[1]"))
    assert len(site.errors) == 1


@pytest.mark.parametrize("reason", ["", ": not now"])
def test_a_failure_that_celery_has_reported_is_not_reported_again(site, reason):
    site.report(f"t[1]: the worker rejected the task{reason}")
    assert site.errors == []


def test_an_unregistered_task_keeps_its_exception_and_runs_its_callbacks(site):
    error = "u[1]: the worker rejected the task: it is not registered, or its message is invalid"
    site.report(error, task="u", id="1")
    assert isinstance(site.result.result, NotRegistered)
    assert len(site.errors) == 1


def test_a_task_that_has_succeeded_does_not_fail(site):
    site.app.backend.mark_as_done("1", 7)
    site.report(EXPIRED)
    assert (site.result.state, site.errors) == ("SUCCESS", [])


def test_callbacks_run_without_a_result_backend():
    site = Site(None)
    site.report(EXPIRED)
    assert len(site.errors) == 1


def test_an_ignored_result_is_not_stored(site):
    site.report(EXPIRED, task="t", id="1", ignore_result=True)
    assert (site.result.state, len(site.errors)) == ("PENDING", 1)


def test_a_task_of_protocol_1_fails(site):
    site.report(EXPIRED, json.dumps({"task": "t", "id": "1", **WORKFLOW}).encode(), lang="py")
    assert (site.result.state, len(site.errors)) == ("FAILURE", 1)


def test_a_body_that_the_application_does_not_accept_is_not_decoded(site):
    site.report(EXPIRED, pickle.dumps([[], {}, WORKFLOW]), "application/x-python-serialize")
    assert (site.result.state, site.errors) == ("FAILURE", [])


def test_a_message_that_is_no_task_is_skipped(site):
    site.report(EXPIRED, b"[1]", number=7)
    assert site.errors == []


def test_no_callback_runs_while_the_result_backend_is_down(site, tmp_path):
    assert site.result.state == "PENDING"
    tmp_path.rmdir()
    with pytest.raises(FileNotFoundError):
        site.report(EXPIRED)
    assert site.errors == []
