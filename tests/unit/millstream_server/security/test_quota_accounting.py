"""Token buckets, and the precedence of quotas."""

import pytest

from millstream_metadata.security_state import QuotaEntity
from millstream_server.security.quotas.accounting import TokenBucket, select


def test_a_bucket_saves_up_one_second_and_then_goes_into_debt():
    bucket = TokenBucket(100)
    assert bucket.take(100, now_s=50) == 0
    assert bucket.take(1000, now_s=50) == 10
    assert bucket.delay_s(now_s=60) == 0
    assert bucket.take(200, now_s=1000) == 1


def test_a_higher_rate_pays_a_debt_sooner():
    bucket = TokenBucket(1)
    bucket.take(101, now_s=0)
    bucket.set_rate(50, now_s=0)
    assert bucket.delay_s(now_s=0) == 2


@pytest.mark.parametrize("first", range(8))
def test_the_most_specific_entity_applies_and_a_default_gives_each_client_a_bucket(first):
    entities = [QuotaEntity(user, one) for user in ("ann", "", None) for one in ("app", "", None)]
    limits = {entities[rank]: {"request_rate": rank} for rank in range(first, 8)}
    user, client_id = entities[first]
    owner = QuotaEntity(None if user is None else "ann", None if client_id is None else "app")
    assert select(limits, QuotaEntity("ann", "app")) == {"request_rate": (owner, first)}


def test_quotas_of_client_ids_do_not_apply_to_a_caller_without_a_client_id():
    assert select({QuotaEntity(None, ""): {"request_rate": 1}}, QuotaEntity("ann")) == {}
