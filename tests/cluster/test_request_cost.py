"""A ceiling on the Python code that brokers execute for a small request."""

import pytest

from tools.benchmarks.small.calls import TOPIC, calls_in_sequence, counted_brokers
from tools.benchmarks.small.single_records import single_records
from tools.benchmarks.small.versions import CHECKOUT

CALLS_MAX = 400
# A lower count means that the counter is broken.
CALLS_MIN = 30

pytestmark = pytest.mark.slow


@pytest.fixture
def brokers():
    with counted_brokers(CHECKOUT) as counted:
        yield counted


async def test_three_brokers_stay_below_the_call_ceiling_for_a_single_record(brokers) -> None:
    async with single_records(brokers.servers, TOPIC) as records:
        calls = await calls_in_sequence(brokers, records)
    assert CALLS_MIN < calls <= CALLS_MAX, "`make bench-small ONLY=calls FUNCTIONS=40` lists them"
