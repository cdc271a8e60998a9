"""A replica waits only for a backlog that can be sealed without further records."""

from types import SimpleNamespace

import pytest

from millstream_server.broker.replicas.unsealed import has_sealable_backlog
from tests.fakes.broker_node import with_config
from tests.fakes.sealing import seal
from tests.fakes.storage import Appender, make_batch
from tests.fakes.transactional_logs import marker, transactional


def is_sealable(log, seal_bytes=1):
    log.unstable.release(log.end_offset)
    replica = SimpleNamespace(log=log, last_stable_offset=log.stable_offset(log.end_offset))
    return has_sealable_backlog(SimpleNamespace(config=with_config(seal_bytes=seal_bytes)), replica)


@pytest.mark.parametrize("rolls", [False, True])
def test_an_open_transaction_needs_its_marker_first(rolls):
    appender = Appender()
    appender.append(transactional([(b"key", b"value")], 7))
    if rolls:
        appender.log.sealer.roll()
    assert not is_sealable(appender.log)
    appender.append(marker(7, 1, committed=True))
    assert is_sealable(appender.log)


def test_a_small_segment_must_be_rolled_and_below_the_recovery_point():
    appender = Appender()
    appender.append(make_batch([b"value"]))
    assert not is_sealable(appender.log, 1000)
    appender.log.segments.roll()
    assert not is_sealable(appender.log, 1000)
    appender.log.flush()
    assert is_sealable(appender.log, 1000)


def test_a_log_that_briefly_lacks_an_active_segment_has_no_backlog():
    appender = Appender()
    appender.append(make_batch([b"value"]))
    seal(appender.log)
    # The event loop sees this list while the writer thread adds a copy of the leader's segment.
    appender.log.segments.all = appender.log.segments.all[:-1]
    assert appender.log.segments.active.name.is_sealed
    assert not is_sealable(appender.log)
