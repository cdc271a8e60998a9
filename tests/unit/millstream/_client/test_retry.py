"""What a call raises when its time is up."""

import random

import pytest

from millstream._client.retry import Attempts
from millstream._errors import TimedOutError, UnavailableError
from millstream.shared.backoff import Backoff


def attempts_until(deadline_ms: int) -> Attempts:
    return Attempts(deadline_ms=deadline_ms, retries=9, backoff=Backoff(10, 10, random.Random(1)))


def test_a_pause_that_ends_too_late_keeps_the_reason() -> None:
    attempts = attempts_until(500)
    attempts.delay_ms(TimedOutError("no answer", indeterminate=True), 0, idempotent=True)
    attempts.delay_ms(UnavailableError("refused", indeterminate=False), 400, idempotent=True)
    with pytest.raises(UnavailableError, match="refused") as caught:
        attempts.timeout_ms(600, request_timeout_ms=100)
    assert caught.value.indeterminate  # the first attempt may have taken effect


def test_without_time_for_a_first_attempt_nothing_has_happened() -> None:
    with pytest.raises(TimedOutError) as caught:
        attempts_until(500).timeout_ms(500, request_timeout_ms=100)
    assert not caught.value.indeterminate


def test_a_last_attempt_that_is_cut_short_keeps_the_reason() -> None:
    attempts = attempts_until(500)
    attempts.delay_ms(UnavailableError("refused", details={"node_id": "1"}), 480, idempotent=True)
    with pytest.raises(TimedOutError, match=r"Deadline Exceeded; .*refused") as caught:
        attempts.delay_ms(TimedOutError("Deadline Exceeded"), 501, idempotent=True)
    assert caught.value.details == {"node_id": "1"}
