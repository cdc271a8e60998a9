"""Checks rules and saved searches, independently of the cluster's state. No I/O.

Every check raises ServiceError INVALID_REQUEST.
"""

import math
from collections.abc import Collection
from copy import deepcopy

from millstream.shared.wording import similar
from millstream.v1 import alert_service_pb2 as pb
from millstream.v1.saved_search_service_pb2 import SavedSearch
from millstream.v1.search_service_pb2 import SearchRequest
from millstream_server.alerts.kinds import ABSENCE_KINDS, KINDS, watches_lines
from millstream_server.alerts.numbers import exact_number, plain
from millstream_server.catalog.limits import ITEM_BYTES_MAX
from millstream_server.catalog.names import check_name, check_title, check_topics, invalid
from millstream_server.cluster.health_rules import GROUP_FINDINGS, FindingCode
from millstream_server.search.gather.request import check_query, starting_position
from millstream_server.search.terms.values import exact_number_in

DAY_MS = 86_400_000
_WINDOW_MS = 300_000
_WINDOW_MS_MIN = 1000
_WINDOW_DAYS_MAX = 7
_BASELINE_DAYS_MAX = 30
_DELAY_DAYS_MAX = 7
_REMIND_MS_MIN = 60_000
_REMIND_DAYS_MAX = 30
_GROUP_FIELDS_MAX = 4
_FIELD_LENGTH_MAX = 500
_DESTINATIONS_MAX = 10
_LABELS_MAX = 20
_GROUP_IDS_MAX = 100
_GROUP_ID_BYTES_MAX = 255
# The fields that only some kinds have, with the words for them.
_FIELD_NOUNS = {
    "topics": "topics",
    "query": "a query",
    "above": "a threshold",
    "below": "a lower threshold",
    "exact_below": "a lower threshold",
    "statistic": "a statistic",
    "group_by": "fields to group by",
    "baseline_ms": "a baseline",
    "window_ms": "a window",
    "group_ids": "groups to watch",
    "findings": "findings",
    "ignored_findings": "findings to ignore",
}
_FIELDS_FOR_LINES = {
    "topics",
    "query",
    "above",
    "statistic",
    "group_by",
    "baseline_ms",
    "window_ms",
}
_FIELDS_BY_KIND = {
    "below": _FIELDS_FOR_LINES - {"above"} | {"below", "exact_below"},
    "lag": {"topics", "group_ids", "window_ms"},
    "backlog": {"topics", "group_ids", "above"},
    "stuck": {"topics", "group_ids"},
    "retention": {"topics", "group_ids", "window_ms"},
    "dead_letters": {"topics", "group_ids", "window_ms"},
    "health": {"findings", "ignored_findings"},
}


def checked_rule(requested: pb.AlertRule) -> pb.AlertRule:
    """Check a rule except for its name, and return it with its defaults filled in."""
    if requested.ByteSize() > ITEM_BYTES_MAX:
        raise invalid(f"a rule can have at most {ITEM_BYTES_MAX} bytes")
    rule = deepcopy(requested)
    selections = rule.topics, rule.group_ids, rule.findings, rule.ignored_findings
    for names in (*selections, rule.group_by, rule.destinations):
        names[:] = list(dict.fromkeys(names))
    _check_fields_of_kind(rule)
    if rule.kind == pb.ALERT_KIND_NEW_PATTERN and not rule.query.strip():
        rule.query = "level>=error"
    if not rule.topics and watches_lines(rule):
        raise invalid("topics: a rule on lines needs at least one topic or pattern")
    if rule.topics:
        check_topics(rule.topics)
    check_query(rule.query)
    _check_group_ids(rule.group_ids)
    _check_findings(rule)
    _settle_condition(rule)
    _settle_periods(rule)
    _check_delays(rule)
    _check_groups(rule)
    _check_notifications(rule)
    return rule


def check_testable(rule: pb.AlertRule) -> None:
    """Check that a valid rule can be evaluated on the past."""
    if not watches_lines(rule):
        raise invalid(
            "only a rule on lines can be tested, because the cluster does not store the past state "
            "of consumers or of its health; create the rule without a destination to see what it "
            "reports now"
        )


def check_search(search: SavedSearch, now_ms: int) -> None:
    """Check a saved search."""
    if search.ByteSize() > ITEM_BYTES_MAX:
        raise invalid(f"a saved search can have at most {ITEM_BYTES_MAX} bytes")
    check_title("the name of a search", search.name)
    check_topics(search.topics)
    check_query(search.query)
    time_range(search.since, search.until, now_ms)


def time_range(since: str, until: str, now_ms: int) -> tuple[int | None, int | None]:
    """Parse a time range as a search does."""
    position = starting_position(SearchRequest(since=since, until=until), now_ms)
    return position.since_ms, position.until_ms


def _check_fields_of_kind(rule: pb.AlertRule) -> None:
    if rule.kind not in KINDS:
        raise invalid(f"the kind must be one of {', '.join(KINDS.values())}")
    kind = KINDS[rule.kind]
    allowed = _FIELDS_BY_KIND.get(kind, _FIELDS_FOR_LINES)
    for field, noun in _FIELD_NOUNS.items():
        value = getattr(rule, field)
        is_default = not value or (field, value) == ("window_ms", _WINDOW_MS)
        if not is_default and field not in allowed:
            raise invalid(f"a rule of the kind {kind} cannot have {noun}")


def _check_group_ids(entries: Collection[str]) -> None:
    if len(entries) > _GROUP_IDS_MAX:
        raise invalid(f"a rule can name at most {_GROUP_IDS_MAX} groups and patterns of groups")
    if not all(0 < len(entry.encode()) <= _GROUP_ID_BYTES_MAX for entry in entries):
        raise invalid(f"the id or the pattern of a group has 1 to {_GROUP_ID_BYTES_MAX} bytes")


def _check_findings(rule: pb.AlertRule) -> None:
    if rule.findings and rule.ignored_findings:
        raise invalid("name either the findings to watch or those to ignore")
    if not set(rule.findings).isdisjoint(GROUP_FINDINGS):
        raise invalid("to watch consumer groups, create a rule of the kind stuck or retention")
    for code in (*rule.findings, *rule.ignored_findings):
        if code not in FindingCode.__members__:
            near = similar(code.upper(), FindingCode.__members__, 3, 0.5)
            advice = f"; similar codes are {', '.join(near)}" if near else ""
            raise invalid(f"the health check has no finding with the code {code!r}{advice}")


def _settle_condition(rule: pb.AlertRule) -> None:
    from millstream_server.search.statistics.names import parse_statistic

    has_threshold = KINDS[rule.kind] in ("threshold", "below", "backlog")
    if not has_threshold and (rule.above or rule.statistic):
        raise invalid("a rule for silence or new patterns cannot have a threshold or a statistic")
    if not (math.isfinite(rule.above) and math.isfinite(rule.below)):
        raise invalid("the threshold must be a finite number")
    rule.exact_above = _settled_digits("above", rule.above, rule.exact_above)
    rule.exact_below = _settled_digits("below", rule.below, rule.exact_below)
    if rule.kind == pb.ALERT_KIND_BACKLOG and (rule.above < 0 or not rule.above.is_integer()):
        raise invalid("the threshold of a backlog is a number of records, such as 0 or 1000")
    statistic = rule.statistic.strip()
    rule.statistic = "" if statistic in ("count", "count()") else statistic
    if rule.statistic:
        try:
            parse_statistic(rule.statistic)
        except ValueError as error:
            raise invalid(f"statistic: {error}") from None
    elif rule.above < 0:
        raise invalid("a count is always above a negative threshold; use 0 to fire on any line")
    elif rule.kind == pb.ALERT_KIND_BELOW and rule.below <= 0:
        raise invalid("a count is never below zero; use 1 to fire on a window without lines")


def _settled_digits(field: str, rounded: float, digits: str) -> str:
    """Give equal thresholds the same spelling, so that applying a rule again changes nothing."""
    if not digits:
        return ""
    number = exact_number_in(digits)
    if number is None or float(number) != rounded:
        raise invalid(
            f"exact_{field} must be empty, or a decimal whose nearest double is `{field}`"
        )
    return "" if number == exact_number(rounded, "") else plain(number)


def _settle_periods(rule: pb.AlertRule) -> None:
    rule.window_ms = rule.window_ms or _WINDOW_MS
    if not _WINDOW_MS_MIN <= rule.window_ms <= _WINDOW_DAYS_MAX * DAY_MS:
        raise invalid(f"the window must be between one second and {_WINDOW_DAYS_MAX} days")
    if rule.kind == pb.ALERT_KIND_NEW_PATTERN or _expects_groups(rule):
        rule.baseline_ms = rule.baseline_ms or (_WINDOW_MS if _expects_groups(rule) else DAY_MS)
        if not _WINDOW_MS_MIN <= rule.baseline_ms <= _BASELINE_DAYS_MAX * DAY_MS:
            raise invalid(f"the baseline must be between one second and {_BASELINE_DAYS_MAX} days")
    elif rule.baseline_ms:
        raise invalid(
            "only a rule for new patterns, or a grouped silence or below rule, has a baseline"
        )


def _expects_groups(rule: pb.AlertRule) -> bool:
    return KINDS[rule.kind] in ABSENCE_KINDS and bool(rule.group_by)


def _check_delays(rule: pb.AlertRule) -> None:
    if rule.for_ms and rule.kind == pb.ALERT_KIND_NEW_PATTERN:
        raise invalid(
            "a rule for new patterns fires on a pattern's first line, and cannot have the option "
            "for; use a threshold to wait for more lines"
        )
    for option, delay_ms in (("for", rule.for_ms), ("keep-firing", rule.keep_firing_ms)):
        if delay_ms > _DELAY_DAYS_MAX * DAY_MS:
            raise invalid(f"the option {option} can be at most {_DELAY_DAYS_MAX} days")
    if rule.remind_ms and not _REMIND_MS_MIN <= rule.remind_ms <= _REMIND_DAYS_MAX * DAY_MS:
        raise invalid(f"the option remind must be between one minute and {_REMIND_DAYS_MAX} days")


def _check_groups(rule: pb.AlertRule) -> None:
    if rule.group_by and rule.kind == pb.ALERT_KIND_NEW_PATTERN:
        raise invalid("a rule for new patterns fires for each pattern, and cannot group by fields")
    if len(rule.group_by) > _GROUP_FIELDS_MAX:
        raise invalid(f"a rule can group by at most {_GROUP_FIELDS_MAX} fields")
    if not all(0 < len(name) <= _FIELD_LENGTH_MAX for name in rule.group_by):
        raise invalid(f"the name of a field to group by has 1 to {_FIELD_LENGTH_MAX} characters")


def _check_notifications(rule: pb.AlertRule) -> None:
    if len(rule.destinations) > _DESTINATIONS_MAX:
        raise invalid(f"a rule can have at most {_DESTINATIONS_MAX} destinations")
    for name in rule.destinations:
        check_name("destination", name)
    if len(rule.labels) > _LABELS_MAX:
        raise invalid(f"a rule can have at most {_LABELS_MAX} labels")
    for name, value in sorted(rule.labels.items()):
        if not (name.isascii() and name.isidentifier()):
            raise invalid(f"the label {name!r} must match [a-zA-Z_][a-zA-Z0-9_]*, as in Prometheus")
        if name == "alertname" or name.startswith(("__", "millstream_")):
            raise invalid(f"the label {name} is reserved")
        if not value or not value.isprintable():
            raise invalid(f"the label {name} needs a value without control characters")


def check_forgettable(rule: pb.AlertRule, fields: Collection[str]) -> None:
    """Raise ServiceError unless values of these fields can select groups that the rule expects."""
    if not _expects_groups(rule):
        raise invalid(
            f"the rule {rule.name} expects no groups, because it is not a silence or below rule "
            "with `--by`; mute or delete it instead"
        )
    if not fields or not set(fields) <= set(rule.group_by):
        raise invalid(
            f"name a group by the fields of the rule {rule.name}: {', '.join(rule.group_by)}"
        )
