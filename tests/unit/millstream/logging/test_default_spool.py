"""A handler without ``spool`` keeps the lines that it cannot deliver in the state folder."""

import json
import logging
import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from millstream import Consumer, Producer
from millstream._client.config import ProducerConfig
from millstream.logging import MillstreamHandler
from millstream.logging.default_spool import NoDefaultSpoolError, default_spool
from millstream.testing import Cluster
from tests.waiting import LIMIT_S, wait_until

_JOB = """
import json, logging, sys
from millstream.logging import MillstreamHandler
logging.basicConfig(handlers=[MillstreamHandler(**json.loads(sys.argv[1]))])
for message in sys.argv[2:]:
    logging.error(message)
"""


@pytest.fixture
def state():
    return Path(os.environ["XDG_STATE_HOME"])


@pytest.fixture
def cluster():
    with Cluster(config={"num.partitions": 1}) as running:
        yield running


def _start_job(cluster, *messages, **options):
    options = {"bootstrap_servers": cluster.bootstrap_servers, "flush_timeout": LIMIT_S, **options}
    command = [sys.executable, "-c", _JOB, json.dumps(options), *messages]
    return subprocess.Popen(command, stderr=subprocess.PIPE, text=True)


def _stderr_of(job):
    _, errors = job.communicate(timeout=2 * LIMIT_S)
    assert job.returncode == 0, errors
    return errors


def _stored(cluster):
    options = {"bootstrap_servers": cluster.bootstrap_servers}
    with Producer(**options) as producer:
        producer.send_and_wait("logs", b"end")
    with Consumer("logs", auto_offset_reset="earliest", **options) as consumer:
        values = iter(lambda: consumer.poll(LIMIT_S).value, b"end")
        return [json.loads(value)["message"] for value in values]


def _log(handler, *messages):
    for message in messages:
        handler.handle(logging.makeLogRecord({"msg": message}))


def _spooled(state):
    return b"".join(path.read_bytes() for path in state.rglob("*.spool"))


def _directory(topic="logs", **options):
    return default_spool(topic, ProducerConfig.resolve(**options))


@pytest.mark.slow
def test_later_jobs_send_the_errors_of_an_outage_once(cluster, state):
    assert (_stderr_of(_start_job(cluster, "healthy")), state.exists()) == ("", False)
    cluster.kill(1)
    for message in ("first", "second"):
        errors = _stderr_of(_start_job(cluster, message, flush_timeout=0.1))
        assert f"undelivered log lines remain in {state}" in errors
    cluster.restart(1)
    _stderr_of(_start_job(cluster, "elsewhere", topic="audit"))
    assert b"first" in _spooled(state)
    assert list(map(_stderr_of, [_start_job(cluster), _start_job(cluster)])) == ["", ""]
    assert (sorted(_stored(cluster)), _spooled(state)) == (["first", "healthy", "second"], b"")


@pytest.mark.slow
def test_the_lines_of_an_outage_survive_a_kill(cluster, state):
    cluster.kill(1)
    with _start_job(cluster, "first", flush_timeout=3600) as job:
        try:
            wait_until(lambda: b"first" in _spooled(state))
        finally:
            job.kill()
    cluster.restart(1)
    _stderr_of(_start_job(cluster, "second"))
    assert _stored(cluster) == ["first", "second"]


@pytest.mark.slow
def test_an_outage_may_exceed_the_memory_and_outlast_a_close(cluster, state):
    options = {"bootstrap_servers": cluster.bootstrap_servers, "flush_timeout": 0.1}
    messages = [str(number) for number in range(2_000)]
    with closing(MillstreamHandler(memory_bytes=20_000, **options)) as handler:
        _log(handler, messages[0])
        with Consumer(
            "logs", auto_offset_reset="earliest", bootstrap_servers=cluster.bootstrap_servers
        ) as consumer:
            assert consumer.poll(LIMIT_S)
        cluster.kill(1)
        _log(handler, *messages[1:])
    cluster.restart(1)
    wait_until(lambda: not any(state.rglob("*.spool")))
    assert _stored(cluster) == messages


@pytest.mark.slow
def test_an_unusable_state_folder_is_mentioned_only_when_lines_are_lost(cluster, state):
    state.touch()
    assert _stderr_of(_start_job(cluster, "healthy")) == ""
    cluster.kill(1)
    errors = _stderr_of(_start_job(cluster, "lost", flush_timeout=0.1))
    assert "log lines that were not delivered: 1" in errors
    assert errors.count("cannot use the spool") == 1


@pytest.mark.slow
def test_the_default_spool_can_be_turned_off(cluster, state):
    cluster.kill(1)
    errors = _stderr_of(_start_job(cluster, "lost", flush_timeout=0.1, spool=False))
    assert "log lines that were not delivered: 1" in errors
    assert ("spool" in errors, state.exists()) == (False, False)


def test_each_topic_and_identity_has_its_own_directory():
    tls = {"security_protocol": "SSL", "ssl_key_location": "key.pem"}
    directories = [
        _directory(),
        _directory("audit"),
        _directory(security_protocol="SSL"),
        *(
            _directory(**options)
            for name in ("secret-a", "secret-b")
            for options in (
                {"token": name},
                {"token_file": name},
                {"username": name, "password": "secret"},
                {"username": "token", "password": name},
                {"security_protocol": "SSL", "ssl_ca_location": name},
                {"ssl_certificate_location": name, **tls},
            )
        ),
    ]
    assert len(set(directories)) == len(directories)
    assert not any("secret" in path.name for path in directories)
    assert _directory(username="ada", password="old") == _directory(username="ada", password="new")


def test_a_token_callback_has_no_default_spool():
    with pytest.raises(NoDefaultSpoolError, match="another user"):
        _directory(token_callback=lambda: "secret")


def test_the_state_folder_is_in_the_home_folder_if_that_exists(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", "relative")
    monkeypatch.setenv("HOME", str(tmp_path))
    assert _directory().is_relative_to(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "nonexistent"))
    with pytest.raises(NoDefaultSpoolError, match="no home"):
        _directory()
