"""A search without hits names the term that cannot work on the lines that the others select."""

import pytest

from tests.fakes.memory_search import MemoryCluster

SHOP = {"service": "shop", "level": "info", "status": 200}
CRON = {"service": "cron", "message": "boom"}


async def hints_of(query, lines=(*[SHOP] * 100, CRON), **fields):
    return list((await MemoryCluster(logs=[list(lines)]).search(query, **fields)).progress.hints)


@pytest.mark.parametrize("fields", [{}, {"count": {}}])
@pytest.mark.parametrize(
    ("query", "start"),
    [
        ("level>=error service=cron", "that matches `service=cron` has a known level."),
        ("(boom OR bang) AND status=502", "that matches `(boom OR bang)` has the field `status`."),
        (
            "service=cron status>=500",
            "that matches `service=cron` has a number in the field `status`.",
        ),
        ("service=corn level=info", "has `service=corn`. Check the spelling and the time range."),
        ("service=cron zone=a", "has the field `zone`."),
    ],
)
async def test_the_cause_of_an_empty_result_is_named_once(query, start, fields):
    (hint,) = await hints_of(query, **fields)
    assert hint.startswith(f"No searched line {start}")


@pytest.mark.parametrize(
    "query",
    [
        "level>=error service=shop",
        "level=info service=shop",
        "level>=error absent",
        "service=cron status!=200",
        "service=corn OR boom",
    ],
)
async def test_a_query_that_can_work_gets_no_hint(query):
    assert await hints_of(query) == []


@pytest.mark.parametrize("query", ["service=corn", "zone=a"])
async def test_a_client_can_skip_the_diagnosis(query):
    assert await hints_of(query)
    assert await hints_of(query, skip_diagnosis=True) == []


async def test_a_hint_that_rests_on_a_sample_says_so():
    lines = [SHOP, *[{**CRON, "message": "no status"}] * 3000]
    (hint,) = await hints_of("service=cron status=502", lines)
    assert hint.startswith("No sampled line that matches `service=cron`")
