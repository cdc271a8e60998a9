"""Which part of a sealing backlog counts in full towards the size limits."""

import pytest

from millstream_server.sealing.broker.lasting_backlog import LastingBacklog
from millstream_server.storage.model.log_key import LogKey

MINUTE_MS = 60_000
FIRST, SECOND = LogKey(b"logs", 0), LogKey(b"logs", 1)


def after(*sizes_by_minute):
    backlog = LastingBacklog()
    for minute, sizes in enumerate(zip(*sizes_by_minute, strict=True)):
        backlog.update(dict(zip((FIRST, SECOND), sizes, strict=False)), minute * MINUTE_MS)
    return backlog


@pytest.mark.parametrize(
    ("sizes", "lasting"),
    [
        pytest.param([900] * 30, 0, id="new"),
        pytest.param([900] * 31, 900, id="stuck"),
        pytest.param(range(61), 30, id="falling behind"),
        pytest.param(range(900, 300, -1), 0, id="shrinking for hours"),
        pytest.param([8] * 60 + [900] * 29, 8, id="a burst on a steady backlog"),
        pytest.param([900] * 31 + [500] * 10, 500, id="partly deleted"),
        pytest.param([900] * 31 + [0] + [900] * 29, 0, id="sealed between two samples"),
    ],
)
def test_only_a_backlog_that_stays_for_half_an_hour_lasts(sizes, lasting):
    backlog = after(sizes)
    assert (backlog.bytes_of(FIRST), backlog.shared_bytes) == (lasting, 0)


def test_a_log_may_wait_while_the_worker_seals_another():
    assert after([900] * 100, range(900, 800, -1)).bytes_of(FIRST) == 0


def test_a_stuck_log_does_not_affect_the_burst_of_another():
    backlog = after([900] * 60, [0] * 40 + [500] * 20)
    assert (backlog.bytes_of(FIRST), backlog.bytes_of(SECOND), backlog.shared_bytes) == (900, 0, 0)


def test_backlogs_that_alternate_last_only_for_the_broker():
    backlog = after([8, 0] * 20, [0, 8] * 20)
    assert (backlog.bytes_of(FIRST), backlog.bytes_of(SECOND), backlog.shared_bytes) == (0, 0, 8)


def test_an_unsealed_log_awaits_its_compaction_for_half_an_hour():
    backlog = LastingBacklog()
    backlog.note_unsealing(FIRST, 0)
    for minute, awaits in ((29, True), (30, False)):
        backlog.update({}, minute * MINUTE_MS)
        assert backlog.awaits_compaction(FIRST) is awaits
