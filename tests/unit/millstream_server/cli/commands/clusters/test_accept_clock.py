"""The warnings of ``millstream cluster accept-clock``."""

from types import SimpleNamespace

import pytest

from millstream import Admin, MillstreamError
from millstream_server.cli.main import main
from tests.fakes.broker import FakeCluster

DAY_MS = 86_400_000


@pytest.fixture
def accept(monkeypatch, capsys):
    """Runs the command, which removes the first of the jumps, and returns its messages."""

    def run(jumps_ms, *options):
        def accept_clock(_, validate_only=False, **fields):
            return next(iter(jumps_ms), 0) if validate_only else jumps_ms.pop(0)

        monkeypatch.setattr(Admin, "accept_clock", accept_clock)
        with FakeCluster(1) as cluster:
            assert (
                main(["cluster", "accept-clock", "--yes", *options, "-b", cluster.bootstrap]) == 0
            )
        return " ".join(capsys.readouterr().err.split())

    return run


@pytest.mark.parametrize("raises", [False, True])
def test_queues_that_cannot_be_listed_cause_a_warning(accept, monkeypatch, raises):
    def list_queues(_):
        if raises:
            raise MillstreamError("node 2 is down")
        return SimpleNamespace(queues=(), problems=("node 2 is down",))

    monkeypatch.setattr(Admin, "list_queues", list_queues)
    messages = accept([5 * DAY_MS])
    assert "cannot be checked for unfinished jobs" in messages
    assert "node 2 is down" in messages
    assert "the clock is accepted" in messages


def test_a_later_jump_is_named_and_left_unaccepted(accept):
    jumps_ms = [365 * DAY_MS, 5 * DAY_MS]
    assert "has later jumped 5d ahead" in accept(jumps_ms, "--keep-ages")
    assert jumps_ms == [5 * DAY_MS]
