"""flush.messages and flush.ms in page-cache mode."""

from millstream_server.storage.model.config import FlushMode, LogConfig
from tests.fakes.storage import Appender


def cached(**config):
    return Appender(
        config=LogConfig(preallocate_bytes=0, flush_mode=FlushMode.PAGE_CACHE, **config)
    )


def test_the_append_that_reaches_flush_messages_is_synced():
    appender, synced = cached(flush_messages=3), []
    for _ in range(7):
        appender.submit()
        assert bool(appender.executor.jobs) == (appender.log.end_offset % 3 == 0)
        appender.executor.run()
        synced.append(appender.log.synced_end_offset)
    assert synced == [0, 0, 3, 3, 3, 6, 6]


def test_a_log_with_its_own_interval_is_synced_before_the_directorys_interval():
    appender, synced = cached(background_flush_interval_ms=1000), []
    appender.append()
    for now_ms in (0, 999, 1000):
        appender.writer.maintain(now_ms)
        appender.executor.run()
        synced.append(appender.log.synced_end_offset)
    assert synced == [0, 0, 1]
