"""The helpers that wait for a condition return its result, or fail with its subject."""

import pytest

from tests.waiting import until, wait_until


def test_wait_until_returns_the_first_true_result() -> None:
    assert wait_until(iter([None, 0, "leader"]).__next__) == "leader"


async def test_until_awaits_a_coroutine_function() -> None:
    results = iter([None, 0, "leader"])

    async def condition():
        return next(results)

    assert await until(condition) == "leader"


@pytest.mark.parametrize("subject", ["a leader", lambda: "a leader"])
async def test_a_timeout_names_the_subject(subject) -> None:
    with pytest.raises(TimeoutError, match="a leader"):
        wait_until(lambda: False, subject, timeout_s=0)
    with pytest.raises(TimeoutError, match="a leader"):
        await until(lambda: False, subject, timeout_s=0)
