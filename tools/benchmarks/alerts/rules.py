"""One hundred different rules for the lines of the search benchmark. Each reads all topics."""

from typing import Any

from millstream.v1 import alert_service_pb2 as pb

WINDOW_MS = 300_000
FIRING_QUERY = "service=shop level>=error"
_SERVICES = ("auth", "gateway", "inventory", "payments", "search", "shop")
_WORDS = (
    *("deadlock", "timeouterror", "panic", "segfault", "teapot", "checkout failed", "charged"),
    *('"out of memory"', '"connection refused"', '"cache miss"', '"did not answer"', "android"),
    *('"retry 3 of 3"', '"permission denied"', "corrupt OR checksum", "kettle NOT stock"),
    *('"returned 0 results"', "certificate expired", "overflow", "traceback payments.py"),
)
_FIELDS = (
    *("status>=500", "status=404", "status=3xx", "duration_ms>1000", "bytes>89000", "rows=0"),
    *("path=/products/mug status!=200", "service=search duration_ms>100", "user_id=1"),
    *("host=shop-2 duration_ms>500", "logger=shop.cache", "client_ip=203.0.7.*", "exception=*"),
    *("sku=lamp-* rows<3", "status in (201, 302)", "service=gateway NOT status=200"),
)
_LEVELS = (
    *("level>=error", "level>=warning", "level=fatal", "level=debug host=inventory-1"),
    *(f"service={service} level>=error" for service in _SERVICES),
)
_EXPRESSIONS = (
    *('message~"order [0-9]+ failed"', 'message~"retry [23] of"', 'message~"(?i)refused|reset"'),
    *('message~"Charged 8[0-9]{2}[.]"', 'path~"^/products/(lamp|vase)$"', 'sku~"-39[0-9]$"'),
    *('user_agent~"Chrome/12[0-4]"', 'exception~"line (41|88)"', 'message~"^GET .* 5[0-9]{2}$"'),
    *('service=payments message~"[0-9]{13,16}"', 'host~"^(auth|shop)-[34]$" level>=warning'),
    'message~"returned [0-9] results"',
)
_GROUPS = (
    *(("level>=error", "service"), ("level>=warning", "host"), ("status>=500", "path")),
    *(("", "service level"), ("service=gateway", "status"), ("status=404", "client_ip")),
    *(("duration_ms>300", "service host"), ("status>=400", "path status"), ("", "logger")),
    *(('"cache miss"', "host"), ("rows=0", "host"), ("status=404", "user_agent")),
)
_STATISTICS = (
    ("service=gateway", "p95(duration_ms)", "path"),
    ("service=gateway", "p99(duration_ms)", ""),
    ("service=gateway", "p50(duration_ms)", "host"),
    ("service=shop", "p95(duration_ms)", "host"),
    ("service=search", "p99(duration_ms)", ""),
    ("duration_ms=*", "p90(duration_ms)", "service"),
    ("status=200", "p95(bytes)", ""),
    ("status>=400", "p75(duration_ms)", "status"),
    ("service=gateway", "avg(bytes)", "path"),
    ("service=gateway", "sum(bytes)", "host"),
    ("service=shop", "max(duration_ms)", ""),
    ("service=search", "avg(duration_ms)", "host"),
    ("service=inventory", "min(rows)", ""),
    ("service=gateway", "distinct(client_ip)", ""),
    ("service=payments", "distinct(user_id)", "host"),
    ("level>=warning", "distinct(trace_id)", ""),
)
_SILENCES = (
    *((f"service={service}", "") for service in _SERVICES),
    *(("", "service"), ("", "host"), ("status=200", "path"), ("logger=payments.cards", "host")),
)
_PATTERNS = ("level>=error", "level>=warning", "service=shop exception=*", "status>=500")


def hundred_rules(topics: str) -> list[pb.AlertRule]:
    """Return the rules. Only the threshold of ``FIRING_QUERY`` is low enough to fire."""
    rules: list[pb.AlertRule] = []

    def add(query: str, fields: str = "", **condition: Any) -> None:
        rule = pb.AlertRule(topics=[topics], query=query, group_by=fields.split(), **condition)
        rule.name, rule.window_ms = f"rule-{len(rules):03}", WINDOW_MS
        rules.append(rule)

    threshold: dict[str, Any] = {"kind": pb.ALERT_KIND_THRESHOLD, "above": 1e12}
    for query in (*_WORDS, *_FIELDS, *_LEVELS, *_EXPRESSIONS):
        add(query, **threshold)
        if query == FIRING_QUERY:
            rules[-1].above = 10
    for query, fields in _GROUPS:
        add(query, fields, **threshold)
    for query, statistic, fields in _STATISTICS:
        add(query, fields, statistic=statistic, **threshold)
    for query, fields in _SILENCES:
        add(query, fields, kind=pb.ALERT_KIND_SILENCE)
    for query in _PATTERNS:
        add(query, kind=pb.ALERT_KIND_NEW_PATTERN)
    return rules
