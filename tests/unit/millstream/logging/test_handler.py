"""``MillstreamHandler`` with real brokers: order, outages, forks and the end of the program."""

import json
import logging
import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import structlog

from millstream import Admin, Consumer, InvalidConfigError, NewTopic, search
from millstream.logging import JsonFormatter, MillstreamHandler
from millstream.testing import Cluster
from tests.fakes.split_lines import whole_lines

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[4]


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster() as running:
        yield running


@pytest.fixture
def logger() -> Iterator[logging.Logger]:
    made = logging.Logger("app")
    yield made
    for handler in made.handlers:
        handler.close()


def _read(cluster: Cluster, count: int) -> list[dict[str, Any]]:
    with Consumer(
        "logs", bootstrap_servers=cluster.bootstrap_servers, auto_offset_reset="earliest"
    ) as consumer:
        found: list[dict[str, Any]] = []
        while len(found) < count and (record := consumer.poll(15)) is not None:
            assert record.value is not None
            found.append(json.loads(record.value))
        return found


def test_lines_arrive_in_order_with_all_that_belongs_to_them(
    cluster: Cluster, logger: logging.Logger
) -> None:
    handler = MillstreamHandler(service="shop", bootstrap_servers=cluster.bootstrap_servers)
    logger.addHandler(handler)
    for number in range(500):
        logger.info("line %d", number, extra={"number": number})
    try:
        raise LookupError("nothing there")
    except LookupError:
        logger.exception("it failed")
    handler.flush()
    lines = _read(cluster, 501)
    assert [line["number"] for line in lines[:500]] == list(range(500))
    assert lines[7] | {"time": 0} == {
        "time": 0, "level": "INFO", "logger": "app", "message": "line 7", "number": 7,
        "service": "shop", "host": socket.gethostname(), "pid": os.getpid(),
    }  # fmt: skip
    assert lines[500]["message"] == "it failed"
    assert "LookupError: nothing there" in lines[500]["exception"]


def test_structlog_works_through_it(cluster: Cluster, logger: logging.Logger) -> None:
    logger.addHandler(MillstreamHandler(bootstrap_servers=cluster.bootstrap_servers))
    log = structlog.wrap_logger(
        logger,
        wrapper_class=structlog.stdlib.BoundLogger,
        processors=[structlog.processors.JSONRenderer()],
    )
    log.warning("paid", amount=5)
    (line,) = _read(cluster, 1)
    assert (line["event"], line["amount"], line["level"]) == ("paid", 5, "WARNING")


@pytest.mark.parametrize("spools", [False, True])
def test_an_outage_costs_no_line(
    cluster: Cluster, logger: logging.Logger, tmp_path: Path, spools: bool
) -> None:
    handler = MillstreamHandler(
        bootstrap_servers=cluster.bootstrap_servers, spool=tmp_path if spools else None
    )
    logger.addHandler(handler)
    logger.info("%d", 0)
    handler.flush()
    cluster.kill(1)
    began = time.monotonic()
    for number in range(1, 3_000):
        logger.info("%d", number)
    assert time.monotonic() - began < 10  # it waits for nothing
    time.sleep(1)
    cluster.restart(1)
    found = [int(line["message"]) for line in _read(cluster, 3_000)]
    assert found == list(range(3_000))


def test_what_does_not_fit_into_memory_is_counted_in_the_topic(
    cluster: Cluster, logger: logging.Logger
) -> None:
    handler = MillstreamHandler(
        bootstrap_servers=cluster.bootstrap_servers, memory_bytes=600_000, spool=False
    )
    logger.addHandler(handler)
    logger.info("first")
    handler.flush()
    cluster.kill(1)
    for _ in range(1_000):
        logger.info("x" * 1_000)
    cluster.restart(1)
    options = {"bootstrap_servers": cluster.bootstrap_servers, "auto_offset_reset": "earliest"}
    with Consumer("logs", **options) as consumer:
        arrived = 0
        while "missing" not in (text := json.loads(consumer.getone().value or b"")["message"]):
            arrived += 1
    assert arrived + int(text.split()[0]) == 1_001
    assert arrived > 100


_PROGRAM = """
import logging, os, sys
from millstream.logging import MillstreamHandler
logging.basicConfig(level=logging.INFO, handlers=[
    MillstreamHandler(
        bootstrap_servers=sys.argv[1], spool=sys.argv[2] or False, flush_timeout=int(sys.argv[4])
    )
])
logging.info("before")
if sys.argv[3] == "fork" and os.fork() == 0:
    logging.info("child")
    sys.exit()
for number in range(50):
    logging.info("parent %d", number)
if sys.argv[3] == "fork":
    os.wait()
"""


def _run(cluster: Cluster, spool: str, kind: str, flush_s: int = 30) -> str:
    # A name: it is looked up while the program ends.
    address = cluster.bootstrap_servers.replace("127.0.0.1", "localhost")
    done = subprocess.run(
        [sys.executable, "-c", _PROGRAM, address, spool, kind, str(flush_s)],
        capture_output=True,
        text=True,
        timeout=60,
        cwd=ROOT,
    )
    assert done.returncode == 0, done.stderr
    return done.stderr


def test_the_end_of_a_program_waits_for_its_lines_and_a_fork_has_its_own(cluster: Cluster) -> None:
    _run(cluster, "", "fork")
    lines = sorted(line["message"] for line in _read(cluster, 52))
    assert lines == sorted(["before", "child", *(f"parent {number}" for number in range(50))])


def test_lines_of_a_program_that_met_no_broker_are_sent_by_the_next(
    cluster: Cluster, tmp_path: Path
) -> None:
    cluster.kill(1)
    for _ in range(3):
        _run(cluster, str(tmp_path), "")
    assert len(list(tmp_path.glob("*/*.spool"))) == 3
    cluster.restart(1)
    _run(cluster, str(tmp_path), "")
    expected = ["before", *(f"parent {number}" for number in range(50))]
    assert [line["message"] for line in _read(cluster, 204)] == expected * 4
    assert not list(tmp_path.iterdir())


def test_without_a_spool_lost_lines_are_told(cluster: Cluster) -> None:
    cluster.kill(1)
    assert "log lines that were not delivered: 51" in _run(cluster, "", "", flush_s=1)


def test_lines_in_memory_outlive_a_close_during_an_outage(cluster, logger, capsys):
    handler = MillstreamHandler(
        bootstrap_servers=cluster.bootstrap_servers, flush_timeout=0.1, spool=False
    )
    logger.addHandler(handler)
    cluster.kill(1)
    logger.info("before")
    handler.close()  # as dictConfig does
    assert "log lines that were not delivered: 1; retrying" in capsys.readouterr().err
    logger.info("after")
    cluster.restart(1)
    assert [line["message"] for line in _read(cluster, 2)] == ["before", "after"]


def test_flush_returns_when_a_connection_is_lost_and_the_lines_are_spooled(
    cluster, logger, tmp_path
):
    options = {"bootstrap_servers": cluster.bootstrap_servers, "flush_timeout": 3600}
    logger.addHandler(handler := MillstreamHandler(spool=tmp_path, **options))
    logger.info("before")
    handler.flush()
    cluster.kill(1)
    logger.info("during")
    handler.flush()
    cluster.restart(1)
    assert [line["message"] for line in _read(cluster, 2)] == ["before", "during"]


def test_an_outage_with_its_cause_and_the_recovery_are_reported_once(cluster, logger, capsys):
    logger.addHandler(handler := MillstreamHandler(bootstrap_servers=cluster.bootstrap_servers))
    logger.info("before")
    assert len(_read(cluster, 1)) == 1
    cluster.kill(1)
    errors = ""
    while "cannot deliver" not in errors:
        logger.info("during")
        time.sleep(0.1)
        errors += capsys.readouterr().err
    assert "retrying: UNAVAILABLE" in errors
    assert "delivering log lines" not in errors
    time.sleep(0.5)
    cluster.restart(1)
    while "delivering log lines" not in errors:
        handler.flush()
        errors += capsys.readouterr().err
    logger.info("after")
    handler.flush()
    errors += capsys.readouterr().err
    assert errors.count("delivering log lines to topic 'logs'") == 1
    assert (
        errors.count(f"cannot deliver log lines to topic 'logs' at {cluster.bootstrap_servers}")
        == 1
    )


@pytest.mark.parametrize("topic_limit", [1_048_576, 2_000])
def test_a_line_that_is_too_large_to_hold_is_shortened(cluster, logger, topic_limit):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("logs", configs={"max.message.bytes": str(topic_limit)})])
    handler = MillstreamHandler(bootstrap_servers=cluster.bootstrap_servers, flush_timeout=60)
    logger.addHandler(handler)
    logger.info("small")
    logger.error("huge", extra={"body": "x" * 20_000_000})
    logger.info("small")
    handler.flush()
    lines = whole_lines(search("logs", "", bootstrap_servers=cluster.bootstrap_servers))
    huge, *others = sorted(map(json.loads, lines), key=lambda line: line["message"])
    assert [line["message"] for line in (huge, *others)] == ["huge", "small", "small"]
    assert "x[...shortened...]x" in huge["body"]


def test_lines_arrive_after_their_topic_was_deleted(cluster, logger):
    logger.addHandler(handler := MillstreamHandler(bootstrap_servers=cluster.bootstrap_servers))
    logger.info("before")
    assert len(_read(cluster, 1)) == 1
    handler.flush()
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.delete_topics(["logs"])
    logger.info("after")
    assert [line["message"] for line in _read(cluster, 1)] == ["after"]


def test_a_failing_formatter_and_a_rejected_line_are_not_silent(cluster, logger, capsys):
    logger.addHandler(handler := MillstreamHandler(bootstrap_servers=cluster.bootstrap_servers))
    handler.setFormatter(logging.Formatter("%(request_id)s %(message)s"))
    logger.info("without a request")
    logger.handle(logging.makeLogRecord({"levelno": 20, "created": -5.0, "request_id": 1}))
    messages = [line["message"] for line in _read(cluster, 2)]
    assert messages == ["without a request", "1 log lines are missing here"]
    errors = capsys.readouterr().err
    assert "request_id" in errors
    assert "topic 'logs' rejected a log line" in errors


def test_mistakes_are_told_at_once_and_odd_records_are_formatted() -> None:
    with pytest.raises(InvalidConfigError, match="did you mean acks"):
        MillstreamHandler(acks_="all")
    record = logging.makeLogRecord({"msg": "{half", "levelname": "INFO", "thing": os})
    line = json.loads(JsonFormatter().format(record))
    assert line["message"] == "{half"
    assert "module 'os'" in line["thing"]
