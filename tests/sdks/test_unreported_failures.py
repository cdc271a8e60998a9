"""No SDK lets a program finish as if a record had been stored when it has failed."""

import pytest

from tests.sdks.driver import DriverError, record, values

pytestmark = pytest.mark.slow
# The producer accepts this value, and the broker rejects it.
TOO_LARGE = bytes(2_000)


@pytest.fixture
def topic(stage):
    return stage.topic(configs={"max.message.bytes": "1024"})


def records(topic, *sent):
    return [record(topic, value) for value in sent]


def test_fails_a_flush_once_for_failures_that_no_receipt_has_reported(stage, topic):
    driver = stage.driver().producer()
    driver.send_unchecked(records(topic, b"1", TOO_LARGE, TOO_LARGE, b"2"))
    with pytest.raises(DriverError, match="RECORD_TOO_LARGE"):
        driver.flush()
    driver.deliver(records(topic, b"3"))
    assert values(driver.consumer(topic).read(3)) == [b"1", b"2", b"3"]
    driver.ask("close")


def test_fails_the_close_for_a_failure_that_no_receipt_has_reported(stage, topic):
    driver = stage.driver().producer(linger_ms=60_000)
    driver.send_unchecked(records(topic, b"1", TOO_LARGE, b"2"))
    with pytest.raises(DriverError, match="RECORD_TOO_LARGE"):
        driver.ask("close")
    assert values(driver.consumer(topic).read(2)) == [b"1", b"2"]
    driver.close()


def test_does_not_fail_a_flush_or_the_close_for_a_failure_that_a_receipt_has_reported(stage, topic):
    driver = stage.driver().producer()
    driver.send(records(topic, b"1", TOO_LARGE))
    assert ["error" in one for one in driver.flush()] == [False, True]
    driver.ask("close")


def test_fails_a_flush_if_the_program_has_read_only_another_failure(stage, topic):
    driver = stage.driver().producer()
    driver.send(records(topic, TOO_LARGE))
    driver.send_unchecked(records(topic, TOO_LARGE))
    with pytest.raises(DriverError, match="RECORD_TOO_LARGE"):
        driver.flush()
