"""Every SDK fails only the records that are too large, or that a mask or a time limit rejects."""

import itertools
import time

import grpc
import pytest

from millstream import Policy
from tests.sdks.driver import record, values
from tests.sdks.relay import Abort
from tests.sdks.steps import HOUR_MS

pytestmark = pytest.mark.slow
AVRO = b"\0\0\0\0\1\x16bo@shop.org\x88\x0e"
LARGE = bytes(20_000)


@pytest.fixture
def topic(stage):
    name = stage.topic()
    stage.admin.create_policy(Policy(name, name, mask="email"))
    yield name
    stage.admin.delete_policy(name)


@pytest.fixture
def small_topic(stage):
    return stage.topic(configs={"max.message.bytes": "10000"})


def check_only_rejected_records_fail(stage, topic, sent, **config):
    is_rejected = [value in (AVRO, LARGE) for value in sent]
    reason, cause = "INVALID_REQUEST", f"the policy {topic} matches a binary"
    if LARGE in sent:
        reason, cause = "RECORD_TOO_LARGE", "max.message.bytes"
    driver = stage.driver().producer(**config)
    driver.send(record(topic, value) for value in sent)
    results = driver.flush()
    assert ["error" in one for one in results] == is_rejected
    for error in (one["error"] for one in results if "error" in one):
        assert (error["reason"], error["retriable"]) == (reason, False)
        assert cause in error["message"]
    results += driver.deliver([record(topic, b"last")])
    expected = [value for value in [*sent, b"last"] if value not in (AVRO, LARGE)]
    assert [one["offset"] for one in results if "error" not in one] == list(range(len(expected)))
    assert values(driver.consumer(topic).read(len(expected))) == expected


def break_some_calls(relay):
    attempts = itertools.count()

    def break_some(_):
        if next(attempts) in (0, 4, 9, 15):
            raise Abort(grpc.StatusCode.UNAVAILABLE, "the connection broke")

    # The relay cannot lose the error of a call, but a lost request leaves the same doubt.
    relay.on_response["Produce"] = relay.on_request["Publish"] = break_some


def test_fails_only_the_binary_records_that_a_mask_rejects(stage, topic):
    """One error of `Publish` cannot name so many records."""
    sent = [AVRO, AVRO, *(AVRO if n % 3 == 2 else b"%d" % n for n in range(300))]
    check_only_rejected_records_fail(stage, topic, sent, linger_ms=200)


def test_continues_after_a_mask_rejects_a_whole_batch(stage, topic):
    check_only_rejected_records_fail(stage, topic, [AVRO] * 3, linger_ms=200)


def test_stores_the_other_records_once_when_rejections_are_lost(stage, relay, topic):
    break_some_calls(relay)
    sent = [AVRO if n % 20 == 1 else b"%d" % n for n in range(100)]
    check_only_rejected_records_fail(stage, topic, sent, batch_size=100)


@pytest.mark.parametrize("places", [{100}, {0, 1, 57, 200}], ids=["one", "several"])
def test_fails_only_the_records_that_are_too_large(stage, small_topic, places):
    sent = [LARGE if n in places else b"%d" % n for n in range(201)]
    check_only_rejected_records_fail(stage, small_topic, sent, linger_ms=200)


def test_fails_only_the_record_whose_timestamp_is_rejected(stage):
    topic = stage.topic(configs={"message.timestamp.after.max.ms": "60000"})
    now_ms = time.time_ns() // 1_000_000
    driver = stage.driver().producer(linger_ms=60_000)
    driver.send(
        record(topic, b"%d" % n, timestamp_ms=now_ms + (n == 2) * HOUR_MS) for n in range(5)
    )
    assert ["error" in one for one in driver.flush()] == [n == 2 for n in range(5)]
    assert values(driver.consumer(topic).read(4)) == [b"0", b"1", b"3", b"4"]
