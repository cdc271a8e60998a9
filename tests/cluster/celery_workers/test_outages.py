"""In an outage, each sender fails within its own limit, and a health check fails.

The limits that must not apply are far longer than the test may wait.
"""

import os
import signal
from concurrent.futures import ThreadPoolExecutor, wait

import pytest
from kombu import Exchange, Queue, pools
from kombu.exceptions import OperationalError

from millstream.celery._channel import BrokerConnectionError
from tests.suites import cases
from tests.waiting import LIMIT_S

pytestmark = pytest.mark.slow
SENDERS = 30


@pytest.fixture(autouse=True)
def _own_pools():
    yield
    pools.reset()


def fail_together(calls):
    threads = ThreadPoolExecutor(len(calls))
    futures = [threads.submit(call) for call in calls]
    threads.shutdown(wait=False)
    assert not wait(futures, LIMIT_S).not_done
    assert [type(future.exception()) for future in futures] == [OperationalError] * len(calls)


@pytest.mark.parametrize("outage", cases(["frozen", "killed"], default=["frozen"]))
def test_every_step_of_a_send_ends_at_the_caller_s_limit(deploy, own_node, outage):
    site = deploy(
        {"delivery_timeout_ms": 3_600_000}, servers=own_node.address, result_backend="rpc://"
    )
    site.send("mark", "stored", ignore_result=True)
    media = Exchange("media", "topic")
    kinds = [
        {"ignore_result": True},
        {},  # The process does not follow the results yet.
        {"ignore_result": True, "countdown": 60},
        {"ignore_result": True, "queue": "new"},
        {"ignore_result": True, "queue": Queue("videos", media, "video")},
        {"ignore_result": True, "exchange": "media", "routing_key": "audio"},
    ]
    os.kill(own_node.pid, signal.SIGSTOP if outage == "frozen" else signal.SIGKILL)
    try:
        fail_together(
            [
                lambda kind=kind, limit=limit: site.send("mark", "lost", **kind, **limit)
                for kind in kinds * (SENDERS // len(kinds))
                for limit in ({"timeout": 1}, {"retry": False, "timeout": 1})
            ]
        )
    finally:
        own_node.kill()
    own_node.start()
    site.send("mark", "after", queue=Queue("videos", media, "video"))
    assert site.waiting("videos") == 1


def test_senders_and_health_checks_fail_until_the_broker_is_back(deploy, own_node):
    site = deploy(
        {"delivery_timeout_ms": 3_600_000}, servers=own_node.address, result_backend="rpc://"
    )
    app, once = site.app, {"max_retries": 0}
    old = app.connection_for_write().ensure_connection(**once).ensure_connection(**once)
    site.send("mark", "stored")
    own_node.kill()

    def check_pooled():
        with app.pool.acquire(block=True) as connection:
            connection.ensure_connection(**once)

    fail_together(
        [
            lambda: old.ensure_connection(**once),
            lambda: app.connection_for_write().ensure_connection(**once),
            check_pooled,
        ]
    )
    assert not old.connected
    with pytest.raises(BrokerConnectionError):
        app.connection_for_write().connect()
    with pytest.raises(OperationalError, match="was not stored"):
        site.send("mark", "lost", retry=False)

    own_node.start()
    assert old.ensure_connection(interval_start=0.1).connected
    site.send("mark", "after")
    assert site.waiting() == 2
    old.close()


def test_senders_share_the_first_connection_and_its_failure(deploy, own_node):
    own_node.kill()
    site = deploy(servers=own_node.address, result_backend="rpc://", broker_connection_timeout=1)
    fail_together([lambda: site.send("mark", "lost")] * SENDERS)
