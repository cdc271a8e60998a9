"""A new replica of an archived topic copies only the files that its leader still has."""

import pytest

from tests.fakes.archiving_brokers import NEVER_MS, TOPIC
from tests.fakes.compacting import rows_of

pytestmark = pytest.mark.slow


async def test_a_new_replica_copies_the_sealed_files_after_the_evicted_records(brokers):
    await brokers.archive()
    await brokers.evict()
    await brokers.configure(local_retention_ms=NEVER_MS)
    await brokers.archive(2)
    follower = await brokers.start(2)
    await brokers.assign(2)
    log = follower.replica(TOPIC).log
    assert (log.start_offset, log.local_start_offset) == (0, 10)
    assert follower.scrape("millstream_seal_copies_total", result="copied") == 2
    assert log.epochs.entries == brokers.log.epochs.entries
    assert rows_of(log, 10) == rows_of(brokers.log, 10)
