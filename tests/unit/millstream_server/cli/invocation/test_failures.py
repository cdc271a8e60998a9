"""Exit codes and messages for the SDK's errors."""

from unittest.mock import Mock

import pytest

import millstream
from millstream._producer.receipt import unsettled
from millstream_server.cli.invocation.failures import exit_code_of, sentence_of


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        (millstream.UnknownTopicError("x"), 64 + 5),
        (millstream.TopicAlreadyExistsError("x"), 64 + 6),
        (millstream.InvalidConfigError("x"), 64 + 3),
        (millstream.UnavailableError("x"), 64 + 14),
        (millstream.TimedOutError("x"), 64 + 4),
        (millstream.OffsetOutOfRangeError("x"), 64 + 11),
        (millstream.ClientClosedError("x"), 1),
    ],
)
def test_exit_codes_are_64_and_the_grpc_code(error: millstream.MillstreamError, expected: int):
    assert exit_code_of(error) == expected


def test_every_sentence_is_one_line_that_says_what_to_do():
    error = millstream.UnknownTopicError("topic 'x' does not exist\n")
    assert sentence_of(error, "a:1") == (
        "topic 'x' does not exist; `millstream topic list` lists the topics, and "
        "`millstream topic create` creates one"
    )
    assert "start one with `millstream up`" in sentence_of(millstream.UnavailableError(""), "a:1")
    assert "raise --timeout" in sentence_of(millstream.TimedOutError("no answer"), "a:1")


@pytest.mark.parametrize(
    ("cause", "ending"),
    [
        (millstream.DiskFullError("full"), "or reduce the retention"),
        (millstream.DiskFullError("full: free up disk space"), "free up disk space"),
        (millstream.NotEnoughReplicasError("few"), "shows the cluster's problems"),
        (millstream.UnavailableError("down"), "raise --timeout"),
    ],
)
def test_a_timeout_after_rejections_has_the_advice_of_the_rejection(cause, ending):
    error = unsettled("not acknowledged", [Mock(done=False, throttled=None, last_failure=cause)])
    assert sentence_of(error, "a:1").endswith(ending)


def test_a_question_stays_a_question():
    error = millstream.InvalidConfigError("unknown key; did you mean retention.ms?")
    assert "retention.ms? `millstream" in sentence_of(error, "a:1")


@pytest.mark.parametrize(
    ("limit", "remedy", "other_limit"),
    [
        ("max.message.bytes", "topic alter-config", "max.request.size"),
        ("max.request.size", "-X", "max.message.bytes"),
    ],
)
def test_the_advice_for_a_large_record_concerns_the_exceeded_limit(limit, remedy, other_limit):
    error = millstream.RecordTooLargeError(f"a record of 10485760 bytes exceeds {limit}=1048576")
    assert remedy in sentence_of(error, "a:1")
    assert other_limit not in sentence_of(error, "a:1")


@pytest.mark.parametrize(
    ("error", "ending"),
    [
        (millstream.UnauthenticatedError("this cluster requires credentials"), "MILLSTREAM_TOKEN"),
        (millstream.UnauthenticatedError("the token has expired"), "`millstream token create`"),
        (millstream.UnauthenticatedError("the user name or the password is wrong"), "is wrong"),
        (millstream.InvalidConfigError("token.file f is empty"), "is empty"),
        (millstream.InvalidConfigError("ssl.ca.location f contains no certificate"), "certificate"),
        (millstream.TimedOutError("late", details={"quota": "request_rate"}), "shows the quotas"),
    ],
)
def test_the_advice_about_credentials_and_quotas_fits_the_cause(error, ending):
    assert sentence_of(error, "a:1").endswith(ending)
