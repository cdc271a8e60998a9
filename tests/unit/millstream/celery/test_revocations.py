"""A due task runs only after the worker has found that it is not revoked."""

from types import SimpleNamespace

import pytest
from celery.worker import state
from celery.worker.control import Panel

from millstream.celery import _revocations, _revoked_tasks
from millstream.celery._messages import TaskMessage
from millstream.celery._revocations import RevocationTable, keys_of_command, keys_of_task
from millstream.celery._revoked_tasks import RevokedTasks

DAY_S = 86_400
SENT_S = 1_000 * DAY_S
KEY = b'["id","a"]'


@pytest.mark.parametrize(
    ("command", "arguments", "keys"),
    [
        ("revoke", {"task_id": "a", "terminate": False}, [KEY]),
        ("terminate", {"task_id": ["a", "b"]}, [KEY, b'["id","b"]']),
        ("revoke", {"task_id": None}, []),
        ("revoke_by_stamped_headers", {"headers": {"n": [7]}}, [b'["stamp","n",7]']),
        ("revoke_by_stamped_headers", {"headers": ["n=7"]}, [b'["stamp","n","7"]']),
        ("query_task", {"task_id": "a"}, []),
    ],
)
def test_the_stored_keys_of_revocations(command, arguments, keys):
    assert keys_of_command(command, arguments) == keys


def test_a_task_has_a_key_for_its_id_and_for_each_stamp():
    stamps = [b'["stamp","n",7]', b'["stamp","m","x"]']
    assert keys_of_task("a", {"n": [7], "m": "x", "unset": None}) == [KEY, *stamps]


def test_a_full_table_forgets_its_oldest_revocations(monkeypatch):
    monkeypatch.setattr(_revocations, "_BUCKETS", 1)
    monkeypatch.setattr(_revocations, "_BUCKET_ENTRIES_MAX", 3)
    table = RevocationTable()
    for time_s, key in enumerate([b"a", b"b", b"c", b"b"], 10):
        table.add(key, time_s)
    assert [key for key in (b"a", b"b", b"c") if table.is_revoked_since(key, 0)] == [b"b", b"c"]
    assert table.is_revoked_since(b"b", 13)
    assert not table.is_revoked_since(b"c", 13)
    assert table.forgotten_until_s == 10


class Message(TaskMessage):
    sent_ms = SENT_S * 1000
    is_settled = False

    def __init__(self, outcomes):
        self.release = lambda _reason, _delay_s: outcomes.append("postponed")


class Worker:
    """Stands for Celery's consumer with one task, and for the reader of the revocations."""

    def __init__(self):
        self.outcomes, self.timers, self.prefetch = [], [], [1]
        self.table, self.complete_at, self.is_stalled = RevocationTable(), 0, False
        self.refresh = lambda: None
        self.qos = SimpleNamespace(
            increment_eventually=lambda: self.prefetch.append(1),
            decrement_eventually=self.prefetch.pop,
        )
        self.timer = SimpleNamespace(call_after=lambda _, *call: self.timers.append(call))
        self.apply_eta_task = self._limit_post_eta = self._run
        RevokedTasks(self)._reader = self
        self.request = type("Request", (), {"id": "a", "name": "t", "stamps": {}})()
        self.request.message = Message(self.outcomes)
        self.request.revoked = lambda: "a" in state.revoked and self.outcomes.append("revoked")
        self.request.acknowledge = lambda: None

    def _run(self, *_):
        self.outcomes.append("ran")
        self.prefetch.pop()

    def tick(self):
        function, arguments = self.timers.pop()
        function(*arguments)


@pytest.fixture(autouse=True)
def _own_commands(monkeypatch):
    monkeypatch.setattr(Panel, "data", dict(Panel.data))


@pytest.mark.parametrize("callback", ["apply_eta_task", "_limit_post_eta"])
@pytest.mark.parametrize(
    ("revoked_s", "outcome"),
    [
        (SENT_S + 14 * DAY_S, "revoked"),
        (SENT_S - 60, "revoked"),  # It is the retry of a task that was revoked while it ran.
        (SENT_S - DAY_S, "ran"),  # The application has used the id again.
    ],
)
def test_a_due_task_waits_until_the_revocations_are_read(callback, revoked_s, outcome):
    worker = Worker()
    getattr(worker, callback)(worker.request)
    worker.tick()
    assert (worker.outcomes, worker.prefetch) == ([], [])
    worker.table.add(KEY, revoked_s)
    worker.complete_at = float("inf")
    worker.tick()
    assert (worker.outcomes, worker.prefetch, worker.timers) == ([outcome], [], [])
    assert "a" not in state.revoked


def test_a_due_task_is_postponed_while_the_revocations_are_unreadable(monkeypatch):
    monkeypatch.setattr(_revoked_tasks, "_PATIENCE_S", -1)
    worker = Worker()
    worker.apply_eta_task(worker.request)
    worker.is_stalled = True
    worker.tick()
    assert (worker.outcomes, worker.timers) == (["postponed"], [])


def test_a_task_that_was_given_back_while_it_waited_does_not_run():
    worker = Worker()
    worker.apply_eta_task(worker.request)
    worker.request.message.is_settled = True
    worker.complete_at = float("inf")
    worker.tick()
    assert (worker.outcomes, worker.timers) == ([], [])


def test_a_worker_warns_if_the_revocation_of_a_task_may_be_lost(caplog):
    worker = Worker()
    worker.complete_at = float("inf")
    worker.table.forget_until(SENT_S + 1)
    worker.apply_eta_task(worker.request)
    assert worker.outcomes == ["ran"]
    assert "it may have been revoked" in caplog.text
