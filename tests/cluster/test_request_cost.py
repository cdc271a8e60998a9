"""A ceiling on the Python code that brokers execute for a small request."""

import pytest

from tests.cluster.request_cost.counted_brokers import TOPIC, calls_in_sequence, counted_brokers
from tests.cluster.request_cost.single_records import single_records
from tests.cluster.request_cost.versions import CHECKOUT
from tests.security.many_rules import restricted_token
from tests.security.secured import secure_settings

CALLS_MAX = 400
# A lower count means that the counter is broken.
CALLS_MIN = 30

pytestmark = pytest.mark.slow


async def test_three_brokers_stay_below_the_call_ceiling_for_a_single_record() -> None:
    with counted_brokers(CHECKOUT) as brokers:
        async with single_records(brokers.servers, TOPIC) as records:
            calls = await calls_in_sequence(brokers, records)
    assert CALLS_MIN < calls <= CALLS_MAX, (
        "`make bench NAME=small ONLY=calls FUNCTIONS=40` lists them"
    )


@pytest.mark.full
async def test_the_call_ceiling_holds_with_a_token_and_1000_acls_and_quotas(tmp_path) -> None:
    settings, admin_token = secure_settings(tmp_path)
    with counted_brokers(CHECKOUT, settings, admin_token) as brokers:
        token = restricted_token(brokers.cluster, admin_token, TOPIC)
        async with single_records(brokers.servers, TOPIC, token) as records:
            calls = await calls_in_sequence(brokers, records)
    assert CALLS_MIN < calls <= CALLS_MAX
