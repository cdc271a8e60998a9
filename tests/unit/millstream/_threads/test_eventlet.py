"""Under eventlet, clients fail at once, and the logging handler only reports the problem."""

import logging
import sys
from types import SimpleNamespace

import pytest

from millstream import Admin, Consumer, Producer, QueueConsumer, UnsupportedError
from millstream.logging import MillstreamHandler

# No thread starts, so nothing connects.
_SETTINGS = {"bootstrap_servers": "broker.invalid:1"}


@pytest.fixture(autouse=True)
def patched(monkeypatch):
    patcher = SimpleNamespace(is_monkey_patched=lambda module: module == "thread")
    monkeypatch.setitem(sys.modules, "eventlet.patcher", patcher)


@pytest.mark.parametrize(
    "start",
    [
        lambda: Producer(**_SETTINGS),
        lambda: Admin(**_SETTINGS),
        lambda: Consumer("jobs", **_SETTINGS).start(),
        lambda: QueueConsumer("jobs", group="workers", **_SETTINGS).start(),
    ],
    ids=["Producer", "Admin", "Consumer", "QueueConsumer"],
)
def test_a_client_names_eventlet(start):
    with pytest.raises(UnsupportedError, match="instead of eventlet"):
        start()


def test_the_handler_reports_eventlet_once_and_keeps_the_lines_in_its_spool(tmp_path, capsys):
    handler = MillstreamHandler(spool=tmp_path, **_SETTINGS)
    for _ in range(3):
        handler.handle(logging.makeLogRecord({"msg": "kept"}))
    handler.close()
    errors = capsys.readouterr().err
    assert errors.count("instead of eventlet") == 1
    assert "Traceback" not in errors
    assert sum(path.read_bytes().count(b'"kept"') for path in tmp_path.glob("*/*.spool")) == 3
