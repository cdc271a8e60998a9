"""The parsers, policies and alert rules of a small team."""

from typing import Any, NamedTuple

from millstream import AlertRule, Parser, Policy

DESTINATION = "on-call"
PARSERS = (
    Parser("cache", where="service=cache", pattern="<pid>:<role> <_> * <message>"),
    Parser("mailer", where="service=mailer", pattern="<_> <_> <level> <logger>: <message>"),
)
POLICIES = (
    Policy("secrets", "@logs", mask=["email", "bearer-token", "card-number", "password"]),
    Policy("health", "@logs", where="path=/healthz status=200", drop=True),
)
_WATCHED_SERVICES = (
    *("checkout", "catalog", "ledger", "storefront", "mailer"),
    *("router", "sessions", "payments", "search", "orders-db"),
)


class Alert(NamedTuple):
    """A rule, and the query with which vmalert would evaluate it on VictoriaLogs."""

    rule: AlertRule
    logsql: str


def _alert(name: str, query: str, logsql: str, **options: Any) -> Alert:
    return Alert(AlertRule(name, "@logs", query, destinations=[DESTINATION], **options), logsql)


ALERTS = (
    *(
        _alert(
            name, f"service={name} level>=error", f'{{app="{name}"}} i(error) | count()', above=50
        )
        for name in _WATCHED_SERVICES
    ),
    _alert(
        "errors", "level>=error", "i(error) | by (app) count()", above=100, group_by=["service"]
    ),
    _alert(
        "silence",
        "",
        "* | by (app) count()",
        kind="silence",
        group_by=["service"],
        window_ms=600_000,
    ),
    _alert(
        "new-errors",
        "level>=error",
        "i(error) | collapse_nums | top 50 by (_msg)",
        kind="new_pattern",
    ),
    _alert("memory", "OOM", "OOM | count()", above=0),
    _alert("deadlocks", "deadlock", "deadlock | count()", above=0),
    _alert(
        "failed-requests",
        "service=ingress status>=500",
        """{app="ingress"} | extract '" <status> ' | filter status:>=500 | count()""",
        above=200,
    ),
    _alert(
        "slow-routes",
        "service=router",
        '{app="router"} | unpack_logfmt | by (route) quantile(0.95, duration_ms)',
        statistic="p95(duration_ms)",
        above=900,
        group_by=["route"],
    ),
    _alert(
        "slow-payments",
        "service=payments",
        '{app="payments"} | quantile(0.95, responseTime)',
        statistic="p95(responseTime)",
        above=900,
    ),
    _alert("logins", '"Failed password"', '"Failed password" | count()', above=500),
    _alert("timeouts", '"timed out"', '"timed out" | count()', above=500),
)
