"""A log reports deleted records until their bytes have left its folder."""

import pytest

from millstream_metadata.clock.timeline import Timeline
from millstream_server.storage.log.deleted_records import stores_deleted_records
from tests.fakes.sealed_logs import reopened, sealed_log
from tests.fakes.sealing import seal
from tests.fakes.trimming import LINES, retain, stored_lines, with_lines


@pytest.mark.parametrize("offset", [3, 60, 65, LINES])
def test_plain_records_are_stored_until_the_trash_is_empty(offset):
    appender = with_lines()
    log = appender.log
    assert not stores_deleted_records(log)
    log.delete_before(offset)
    assert stores_deleted_records(log)
    while log.retain(Timeline(2000), log.end_offset) or log.is_trimming:
        pass
    assert stores_deleted_records(log)
    retain(appender)
    assert stored_lines(appender.files) == list(range(offset, LINES))
    assert not stores_deleted_records(log)
    assert not stores_deleted_records(reopened(appender).log)


@pytest.mark.parametrize("offset", [1, 15])
def test_sealed_records_are_stored_until_their_file_is_rewritten(offset):
    appender = sealed_log(2)
    appender.log.delete_before(offset)
    retain(appender)
    assert stores_deleted_records(appender.log)
    seal(appender.log)
    retain(appender)
    assert not stores_deleted_records(appender.log)
    assert not stores_deleted_records(reopened(appender).log)
