"""Stores alert rules with a state and a history, and a saved search, and reads them back."""

from millstream import Admin, AlertDestination, AlertRule, SavedSearch
from tests.waiting import wait_until

_TOPIC = "alerted"
_RULES = [
    AlertRule("quiet", _TOPIC, kind="silence", window_ms=1000, labels={"a": "ü", "b": "2"}),
    AlertRule("slow", _TOPIC, "x", above=0.5, statistic="p95(ms)", group_by="path"),
]
# No rule uses it, so nothing is ever sent.
_DESTINATION = AlertDestination("oncall", "slack", "https://hooks.invalid/secret")
_SEARCH = SavedSearch("Kept ü", "@logs", "level>=error", since="1h", view="tab=chart")


def store_rules(address):
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([_TOPIC])
        admin.apply_alerts(_RULES, [_DESTINATION], source="kept")


def store_alerts(address, stored):
    """The rules have reached a snapshot by now, and the search stays in the journal."""
    with Admin(bootstrap_servers=address) as admin:
        admin.save_search(_SEARCH)
        wait_until(lambda: admin.list_alert_history("quiet"))
        stored["alerts"] = {"fired_ms": wait_until(lambda: _fired_ms(admin))}


def check_alerts(address, stored):
    with Admin(bootstrap_servers=address) as admin:
        assert [alert.rule for alert in admin.list_alerts()] == _RULES
        [change] = admin.apply_alerts([], [_DESTINATION], validate_only=True)
        assert change.action == "unchanged"
        assert admin.list_saved_searches() == [_SEARCH]
        assert wait_until(lambda: _fired_ms(admin)) == stored["fired_ms"]


def _fired_ms(admin):
    return [firing.since_ms for firing in admin.describe_alert("quiet").firing]
