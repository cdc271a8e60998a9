"""Mistakes in rules and URLs, and the limits of the catalog."""

import math

import pytest

from millstream.v1 import alert_service_pb2 as pb
from millstream_metadata.catalog import Catalog
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.metadata_command_pb2 import ChangeCatalog
from millstream_server.alerts.serving.validation import checked_rule
from millstream_server.catalog.limits import ITEMS_MAX, USER_SHARES, check_limits

HEALTH = {"kind": pb.ALERT_KIND_HEALTH, "topics": []}


def checked(**fields):
    return checked_rule(
        pb.AlertRule(**{"topics": ["logs"], "kind": pb.ALERT_KIND_THRESHOLD, **fields})
    )


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"kind": 0}, "the kind"),
        ({"kind": 99}, "the kind"),
        ({"topics": []}, "at least one topic"),
        ({"topics": ["level>=error"]}, "topics: "),
        ({"query": "("}, "query: "),
        ({"statistic": "p95"}, "statistic: "),
        ({"statistic": "avg(a),max(b)"}, "statistic: "),
        ({"above": math.nan}, "finite"),
        ({"above": -1}, "negative"),
        ({"below": 1}, "cannot have a lower threshold"),
        ({"kind": pb.ALERT_KIND_BELOW}, "never below zero"),
        ({"kind": pb.ALERT_KIND_BELOW, "below": math.inf}, "finite"),
        ({"kind": pb.ALERT_KIND_BELOW, "below": 1, "above": 1}, "cannot have a threshold"),
        ({"kind": pb.ALERT_KIND_BELOW, "below": 1, "exact_below": "2"}, "nearest double"),
        ({"window_ms": 5}, "one second"),
        ({"baseline_ms": 5000}, "has a baseline"),
        ({"kind": pb.ALERT_KIND_SILENCE, "above": 1}, "cannot have a threshold"),
        ({"kind": pb.ALERT_KIND_NEW_PATTERN, "group_by": ["a"]}, "cannot group"),
        ({"kind": pb.ALERT_KIND_NEW_PATTERN, "for_ms": 1}, "cannot have the option for"),
        ({"for_ms": 2**63}, "for can be at most 7 days"),
        ({"keep_firing_ms": 2**63}, "keep-firing can be at most 7 days"),
        ({"remind_ms": 59_999}, "between one minute"),
        ({"group_by": list("abcde")}, "at most 4"),
        ({"labels": {"a-b": "c"}}, "as in Prometheus"),
        ({"labels": {"alertname": "c"}}, "reserved"),
        ({"kind": pb.ALERT_KIND_BACKLOG, "above": 0.5}, "a number of records"),
        ({"kind": pb.ALERT_KIND_LAG, "group_by": ["a"]}, "cannot have fields"),
        ({"kind": pb.ALERT_KIND_STUCK, "group_ids": [""]}, "1 to 255 bytes"),
        ({"kind": pb.ALERT_KIND_STUCK, "findings": ["NODE_DOWN"]}, "cannot have findings"),
        (HEALTH | {"findings": ["NODE_DOWN"], "ignored_findings": ["TWO_VOTERS"]}, "either"),
        ({"description": "x" * 9000}, "bytes"),
    ],
)
def test_an_invalid_rule_is_rejected_with_the_reason(fields, message):
    with pytest.raises(ServiceError, match=message):
        checked(**fields)


def test_a_checked_rule_has_its_defaults_and_does_not_change_again():
    rule = checked(kind=pb.ALERT_KIND_NEW_PATTERN)
    assert (rule.query, rule.window_ms, rule.baseline_ms) == ("level>=error", 300_000, 86_400_000)
    assert checked_rule(rule) == rule


def test_a_user_cannot_fill_the_catalog_but_can_always_delete():
    names = list(map(str, range(ITEMS_MAX // USER_SHARES + 2)))
    change = ChangeCatalog(searches=[{"name": name, "owner": "User:ann"} for name in names])
    with pytest.raises(ServiceError, match="a user can have at most 250 saved searches"):
        check_limits(Catalog(), change, "User:ann")
    check_limits(Catalog(), change, None)
    check_limits(Catalog().changed(change), ChangeCatalog(removed_searches=["0"]), "User:ann")


def test_an_exact_threshold_must_agree_with_its_double():
    def checked(above, digits):
        kind = pb.ALERT_KIND_THRESHOLD
        return checked_rule(pb.AlertRule(topics=["t"], kind=kind, above=above, exact_above=digits))

    assert checked(0.1, "0.100").exact_above == ""
    rule = checked(2.0**53, "9.0071992547409930e15")
    assert rule.exact_above == "9007199254740993"
    for digits in ("2", "one", "NaN", "1e999"):
        with pytest.raises(ServiceError, match="nearest double"):
            checked(1, digits)
