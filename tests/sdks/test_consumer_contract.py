"""No SDK lets a group skip a record that is stored and that the program has not processed."""

import re

import grpc
import pytest

from millstream import TopicPartition
from tests.sdks.driver import DriverError, poll_until, values
from tests.sdks.relay import Abort
from tests.sdks.steps import HOUR_MS, automatic, committed, member_with_backlog, numbered, numbers

pytestmark = pytest.mark.slow
# The name of the call, as each language spells it.
COMMIT = "ommit()"


def read_new_record(driver, topic):
    """Send records until the consumer, which starts at the log end, receives one."""

    def has_received():
        driver.deliver(numbered(topic, 99, 100))
        return driver.records

    poll_until(has_received, driver)


def test_starts_a_new_group_at_the_first_record(stage):
    _, driver = member_with_backlog(stage, 10, auto_offset_reset=None)
    assert values(driver.read(10)) == numbers(10)


def test_starts_at_the_log_end_without_a_group(stage):
    topic = stage.topic()
    driver = stage.driver().producer()
    driver.deliver(numbered(topic, 10))
    read_new_record(driver.consumer(topic, auto_offset_reset=None), topic)
    assert set(values(driver.records)) == {b"99"}


def test_applies_latest_only_to_the_first_start_of_a_group(stage):
    topic, driver = member_with_backlog(stage, 10, auto_offset_reset="latest")
    poll_until(lambda: committed(stage, topic) == 10, driver)
    driver.ask("close")
    driver.producer().deliver(numbered(topic, 10, 15))
    driver.consumer(topic, group_id=topic, auto_offset_reset="latest")
    assert values(driver.read(5)) == numbers(10, 15)


def test_delivers_nothing_until_the_position_that_latest_has_chosen_is_committed(stage, relay):
    refused = []

    def refuse_commit(request):
        if request.HasField("commit"):
            refused.append(request)
            raise Abort(grpc.StatusCode.UNAVAILABLE, "the connection broke")

    relay.on_request["Session"] = refuse_commit
    topic, driver = member_with_backlog(stage, 10, auto_offset_reset="latest")
    poll_until(lambda: refused, driver)
    driver.deliver(numbered(topic, 10, 15))
    refused.clear()
    poll_until(lambda: len(refused) >= 2, driver)
    assert not driver.records
    relay.on_request.clear()
    assert values(driver.read(5)) == numbers(10, 15)
    assert committed(stage, topic) == 10


def member_behind_the_log_start(stage, policy):
    """Return a member whose group has committed offset 12 of a log that starts at 16."""
    topic = stage.topic()
    driver = stage.driver().producer()
    driver.deliver(numbered(topic, 20))
    stage.admin.alter_group_offsets(topic, {TopicPartition(topic, 0): 12})
    stage.admin.delete_records({TopicPartition(topic, 0): 16})
    driver.warnings("")
    return topic, driver.consumer(topic, group_id=topic, auto_offset_reset=policy)


@pytest.mark.parametrize("policy", [None, "earliest", "latest"])
def test_continues_at_the_log_start_and_reports_the_gap_if_its_position_was_deleted(stage, policy):
    topic, driver = member_behind_the_log_start(stage, policy)
    assert values(driver.read(4)) == numbers(16, 20)
    (warning,) = driver.warnings("deleted")
    assert topic in warning
    offsets = set(re.findall(r"\b\d+\b", warning.replace(topic, "")))
    assert "12" in offsets
    assert offsets & {"15", "16"}


def test_fails_at_a_deleted_position_if_the_reset_policy_is_none(stage):
    _, driver = member_behind_the_log_start(stage, "none")
    with pytest.raises(DriverError, match="OFFSET_OUT_OF_RANGE"):
        driver.read(1)


def test_does_not_commit_the_last_poll_when_it_is_closed(stage):
    topic, driver = member_with_backlog(stage, 10, **automatic(HOUR_MS))
    driver.read(3)
    driver.warnings("")
    driver.ask("close")
    assert committed(stage, topic) == 2
    assert len(driver.warnings(COMMIT)) == 1


@pytest.mark.parametrize("is_automatic", [False, True], ids=["manual", "automatic"])
def test_does_not_commit_the_last_poll_in_a_revoke_listener_when_it_is_closed(stage, is_automatic):
    keys = automatic(HOUR_MS) if is_automatic else {}
    topic, driver = member_with_backlog(stage, 10, commit_on_revoke=True, **keys)
    driver.read(3)
    driver.ask("close")
    assert committed(stage, topic) == 2


def test_warns_once_at_the_close_if_the_program_never_commits(stage):
    topic, driver = member_with_backlog(stage, 3)
    driver.read(3)
    driver.poll()
    driver.warnings("")
    driver.ask("close")
    driver.ask("close")
    assert committed(stage, topic) == 0
    assert len(driver.warnings(COMMIT)) == 1


def test_does_not_warn_at_the_close_if_nothing_is_left_to_commit(stage):
    topic, driver = member_with_backlog(stage, 10)
    driver.warnings("")
    driver.read(3)
    driver.ask("commit")
    driver.ask("close")
    driver.consumer(topic, group_id=topic, **automatic(HOUR_MS)).read(7)
    driver.poll()
    driver.ask("close")
    driver.consumer(topic).read(1)
    driver.ask("close")
    assert committed(stage, topic) == 10
    assert not driver.warnings(COMMIT)


# In Python, a call that is cancelled before it starts never runs.
@pytest.mark.full
@pytest.mark.parametrize("language", ["go", "typescript", "java"], indirect=True)
def test_declares_nothing_processed_with_a_poll_that_is_already_cancelled(stage):
    topic, driver = member_with_backlog(stage, 10, **automatic(HOUR_MS))
    driver.read(3)
    driver.ask("cancelled_poll")
    driver.ask("close")
    assert committed(stage, topic) == 2
