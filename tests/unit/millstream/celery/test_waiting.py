"""No caller of the transport waits for another caller's timeout."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from celery import Celery
from kombu import Connection, pools
from kombu.connection import ConnectionPool
from kombu.exceptions import LimitExceeded

import millstream.celery  # noqa: F401
from millstream import PermissionDeniedError, TimedOutError, UnavailableError
from millstream.celery._deadlines import Deadline, SharedCalls
from tests.waiting import LIMIT_S


def test_callers_share_a_call_and_leave_at_their_own_deadlines():
    calls, may_finish, runs = SharedCalls(), threading.Event(), []

    def slow():
        runs.append(1)
        may_finish.wait(LIMIT_S)
        return "done"

    call, _ = calls.start("key", slow)
    for _ in range(3):
        with pytest.raises(TimedOutError) as caught:
            calls.run("key", slow, Deadline.chosen(0.01))
        assert not caught.value.indeterminate
    assert calls.run("other", lambda: "free", Deadline.chosen(LIMIT_S)) == "free"
    may_finish.set()
    assert call.wait(Deadline.chosen(LIMIT_S))
    assert (call.result(), runs) == ("done", [1])


@pytest.mark.parametrize("error", [UnavailableError, PermissionDeniedError])
def test_a_later_caller_tries_again_only_after_a_temporary_failure(error):
    has_joined = threading.Event()

    class Calls(SharedCalls):
        def start(self, *arguments):
            call, is_new = super().start(*arguments)
            if not is_new:
                has_joined.set()
            return call, is_new

    def fail():
        has_joined.wait(LIMIT_S)
        raise error

    calls = Calls()
    calls.start("key", fail)
    if error.retriable:
        assert calls.run("key", lambda: "second", Deadline.chosen(LIMIT_S)) == "second"
    else:
        with pytest.raises(error):
            calls.run("key", lambda: "second", Deadline.chosen(LIMIT_S))


@pytest.fixture
def app():
    with Celery(set_as_current=False, broker="millstream://127.0.0.1:1/pools") as app:
        yield app
    pools.reset()


def test_a_pool_has_a_producer_for_every_sender_and_reuses_them(app):
    count = 3 * app.conf.broker_pool_limit
    together = threading.Barrier(count)
    pool = app.producer_pool

    def send(_):
        with pool.acquire(block=True) as producer:
            assert producer.channel is not None  # It does not need the cluster.
            together.wait(LIMIT_S)
            return producer.connection

    with ThreadPoolExecutor(count) as threads:
        assert len(set(threads.map(send, range(count)))) == count
    used = set()
    for _ in range(count):
        with pool.acquire(block=True) as producer:
            used.add(producer.connection)
    assert len(used) == 1


def test_a_pool_keeps_its_limit_for_callers_that_do_not_wait(app):
    for _ in range(app.conf.broker_pool_limit):
        app.pool.acquire()
    with pytest.raises(LimitExceeded):
        app.pool.acquire()


def test_the_pools_of_other_transports_are_unchanged(app):
    assert type(app.pool) is not ConnectionPool
    assert type(pools.connections[Connection("memory://")]) is ConnectionPool
    assert type(pools.producers[Connection("memory://")]) is pools.ProducerPool
