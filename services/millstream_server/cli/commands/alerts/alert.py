"""``millstream alert``: the commands for single rules."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Annotated

import typer

from millstream.shared.wording import counted
from millstream_server.cli.admin.display_names import user_labels
from millstream_server.cli.commands.alerts import options, reports
from millstream_server.cli.commands.alerts.destination_options import (
    ANY_URL_OPTION,
    DestinationOptions,
    with_destination_options,
)
from millstream_server.cli.commands.logs.arguments import (
    Extract,
    ExtractRegex,
    Query,
    query_of,
    time_of,
    topics_of,
)
from millstream_server.cli.commands.logs.rendering.local_time import describe_time
from millstream_server.cli.invocation.durations import duration_ms
from millstream_server.cli.invocation.failures import EXIT_ERROR, Finished, UsageError
from millstream_server.cli.invocation.invocation import DEFAULT_TIMEOUT_S, Invocation
from millstream_server.cli.invocation.names import (
    complete_alert,
    complete_topic,
)
from millstream_server.cli.invocation.properties import parse_assignments
from millstream_server.cli.invocation.wall_clock import now_ms
from millstream_server.runtime.text.topic_patterns import LOG_TOPICS, is_pattern

_TEST_TIMEOUT_S = 600


@with_destination_options
def create(
    invocation: Invocation,
    name: options.Name,
    topics: Annotated[
        str | None,
        typer.Argument(
            metavar="TOPICS",
            help="`@logs` for all log topics, or topic names and patterns such as `'logs.*'`, "
            "separated by commas. Without them, a rule on consumers watches all topics.",
            autocompletion=complete_topic,
        ),
    ] = None,
    query: Query = None,
    above: options.Above = None,
    below: options.Below = None,
    silence: options.Silence = False,
    new_pattern: options.NewPattern = False,
    lag: options.Lag = None,
    backlog: options.Backlog = None,
    retention: options.Retention = None,
    watch: options.Watch = None,
    groups: options.Groups = None,
    findings: options.Findings = None,
    ignored_findings: options.IgnoredFindings = None,
    within: options.Within = None,
    statistic: options.Statistic = None,
    by: options.By = None,
    baseline: options.Baseline = None,
    fire_after: options.For = None,
    keep_firing: options.KeepFiring = None,
    remind: options.Remind = None,
    extract: Extract = None,
    extract_regex: ExtractRegex = None,
    to: options.To = None,
    *,
    given: DestinationOptions,
    labels: Annotated[
        list[str] | None,
        typer.Option("--label", metavar="KEY=VALUE", help="Add a label, such as `severity=page`."),
    ] = None,
    description: Annotated[
        str, typer.Option("--description", metavar="TEXT", help="A text for the notifications.")
    ] = "",
    replaces: Annotated[
        bool, typer.Option("--replace", help="Replace the rule if it exists.")
    ] = False,
) -> None:
    """Create an alert rule on log lines, consumers or the cluster's health.

    The rule runs with your permissions. Only an administrator may pass a URL, which creates or
    reuses a destination. Other users name a destination with `--to`. For example:

        millstream alert create errors @logs level=error --above 10 --slack URL
        millstream alert create busy @logs --above 9000 --for 2m --keep-firing 10m
        millstream alert create slow @logs --stats 'p95(ms)' --above 500
        millstream alert create slump orders --stats 'sum(total)' --below 1000
        millstream alert create quiet @logs --silence --by service --to oncall
        millstream alert create new-errors @logs --new-pattern --to oncall
        millstream alert create behind orders --lag 10m --group billing --to oncall
        millstream alert create stuck --watch stuck --group 'shop-*' --to oncall
        millstream alert create unhealthy --watch health --for 5m --to oncall
    """
    from millstream import AlertRule

    _check_name_is_first(name)
    condition = options.condition_of(
        above, below, silence, new_pattern, within, statistic, by, baseline
    )
    condition |= options.timing_of(fire_after, keep_firing, remind)
    observing = options.observing_conditions(lag, backlog, retention, watch)
    if len(observing) + ("kind" in condition) != 1:
        raise UsageError(options.NO_CONDITION)
    if not observing and topics is None:
        raise UsageError(f"name the topics after the rule's name, such as {LOG_TOPICS}")
    if within is not None and (lag, retention) != (None, None):
        raise UsageError("--lag and --retention have their own duration, and take no --within")
    condition.update(*observing)
    rule = AlertRule(
        name,
        () if topics is None else topics_of(topics),
        query_of(query, extract, extract_regex),
        group_ids=options.split(groups or ()),
        findings=options.split(findings or ()),
        ignored_findings=options.split(ignored_findings or ()),
        destinations=_destination_names(to),
        labels=parse_assignments(labels or (), "--label"),
        description=description,
        **condition,
    )
    destinations = given.destinations("")
    with invocation.admin() as admin, _explaining_denial(invocation, has_urls=bool(destinations)):
        changes = admin.apply_alerts(
            [rule], destinations, create_only=not replaces, validate_only=invocation.dry_run
        )
    reports.show_changes(invocation, changes)


@with_destination_options
def recommend(invocation: Invocation, to: options.To = None, *, given: DestinationOptions) -> None:
    """Create the recommended rules for consumers and the cluster.

    They notify you of stuck groups, unread records that retention will soon delete, new dead
    letters, a disk that fills up, and any other problem that `millstream health` reports for five
    minutes. You can edit or delete each of them like any other rule. If you repeat the command, it
    creates the missing rules, and only adds the destinations to the others. For example:

        millstream alert recommend --slack URL
        millstream alert recommend --to oncall
    """
    names = _destination_names(to)
    destinations = given.destinations("")
    if not (names or destinations):
        raise UsageError(f"say whom to notify, with --to NAME or with {ANY_URL_OPTION}")
    with invocation.admin() as admin, _explaining_denial(invocation, has_urls=bool(destinations)):
        changes = admin.create_recommended_alerts(
            names, destinations, validate_only=invocation.dry_run
        )
    reports.show_changes(invocation, changes)


def list_alerts(invocation: Invocation) -> None:
    """List the alert rules and their states.

    A rule is `ok`, `firing`, `failing` if it cannot be evaluated, or `unknown` if no broker has
    evaluated it or it seems to have a mistake, such as a misspelt field.
    """
    with invocation.admin() as admin:
        alerts = admin.list_alerts()
        label = user_labels(invocation.output, admin)
        labelled = [replace(alert, owner=label(alert.owner)) for alert in alerts]
        reports.show_alerts(invocation.output, labelled)


def describe(invocation: Invocation, name: options.Name) -> None:
    """Show a rule, its state, and the groups that are firing or pending."""
    with invocation.admin() as admin:
        alert = admin.describe_alert(name)
        label = user_labels(invocation.output, admin)
        reports.show_alert(invocation.output, replace(alert, owner=label(alert.owner)))


def backtest(
    invocation: Invocation,
    name: options.Name,
    topics: Annotated[
        str | None,
        typer.Argument(
            metavar="TOPICS",
            help="The topics of a rule that is not stored.",
            autocompletion=complete_topic,
        ),
    ] = None,
    query: Query = None,
    above: options.Above = None,
    below: options.Below = None,
    silence: options.Silence = False,
    new_pattern: options.NewPattern = False,
    within: options.Within = None,
    statistic: options.Statistic = None,
    by: options.By = None,
    baseline: options.Baseline = None,
    fire_after: options.For = None,
    keep_firing: options.KeepFiring = None,
    remind: options.Remind = None,
    extract: Extract = None,
    extract_regex: ExtractRegex = None,
    since: Annotated[
        str,
        typer.Option("--since", metavar="TIME", help="Test from this time on, instead of one day."),
    ] = "",
    until: Annotated[
        str, typer.Option("--until", metavar="TIME", help="Test only before this time.")
    ] = "",
) -> None:
    """Show when a rule on lines would have fired, without sending notifications.

    With only a name, the command tests the stored rule, and options override its condition. With
    topics, it tests a rule before you create it. If the rule flaps, the command suggests values
    for `--for` and `--keep-firing`. For example:

        millstream alert test errors --since 7d
        millstream alert test errors --above 50
        millstream alert test draft @logs 'status>=500' --above 10
    """
    from millstream import AlertRule

    _check_name_is_first(name)
    condition = options.condition_of(
        above, below, silence, new_pattern, within, statistic, by, baseline
    )
    condition |= options.timing_of(fire_after, keep_firing, remind)
    since_ms, until_ms = time_of("--since", since, now_ms()), time_of("--until", until, now_ms())
    if extract or extract_regex:
        condition |= {"extract": extract or (), "extract_regex": extract_regex or ()}
    rule: AlertRule | str = name
    if topics is not None:
        if "kind" not in condition:
            raise UsageError(options.NO_LINE_CONDITION)
        rule = AlertRule(name, topics_of(topics), query_of(query), **condition)
    # A test may scan many lines, and responds only at its end.
    is_default = invocation.timeout_s == DEFAULT_TIMEOUT_S
    timeout_s = _TEST_TIMEOUT_S if is_default else invocation.timeout_s
    settings = {"request.timeout.ms": f"{timeout_s * 1000:.0f}", **invocation.settings}
    with replace(invocation, properties=settings).admin() as admin:
        if topics is None and condition:
            stored = admin.describe_alert(name).rule
            if condition.get("kind", stored.kind) != stored.kind:
                has_threshold = (above, below) != (None, None)
                kept = stored.statistic if has_threshold else ""
                stored = replace(stored, statistic=kept, baseline_ms=None)
            if new_pattern:
                stored = replace(stored, for_ms=0)
            rule = replace(stored, **condition)
        result = admin.test_alert(
            rule, since=since_ms, until=until_ms, timeout=timeout_s, allow_partial=True
        )
        kind = admin.describe_alert(rule).rule.kind if isinstance(rule, str) else rule.kind
    reports.show_backtest(invocation.output, result, is_below=kind == "below")
    if result.is_incomplete:
        raise Finished(EXIT_ERROR)


def mute(
    invocation: Invocation,
    name: options.Name,
    duration: Annotated[
        str, typer.Option("--for", metavar="DURATION", help="How long the rule is muted.")
    ] = "1h",
    reason: Annotated[
        str, typer.Option("--reason", metavar="TEXT", help="A note for other people.")
    ] = "",
) -> None:
    """Suppress the notifications of a rule for a time.

    The rule is still evaluated, and its events still appear in the history.
    """
    length_ms = duration_ms("--for", duration)
    with invocation.admin() as admin:
        if invocation.dry_run:
            admin.describe_alert(name)
            invocation.output.note(f"would mute rule {name} for {duration}")
            return
        until_ms = admin.mute_alert(name, length_ms, reason=reason)
    invocation.output.note(f"rule {name} is muted until {describe_time(until_ms)}")
    invocation.output.show({"name": name, "mutedUntilMs": until_ms})


def unmute(invocation: Invocation, name: options.Name) -> None:
    """Let a muted rule notify again."""
    with invocation.admin() as admin:
        if invocation.dry_run:
            admin.describe_alert(name)
            invocation.output.note(f"would unmute rule {name}")
            return
        admin.unmute_alert(name)
    invocation.output.note(f"rule {name} is not muted")
    invocation.output.show({"name": name, "mutedUntilMs": None})


def forget(
    invocation: Invocation,
    name: options.Name,
    values: Annotated[
        list[str],
        typer.Argument(metavar="FIELD=VALUE", help="The group, such as `service=shop`."),
    ],
) -> None:
    """Make a `--silence` or `--below` rule forget a retired service.

    The rule resolves the alert of every group that has these values, and expects such a group
    again only if it logs again. For example:

        millstream alert forget quiet service=shop
    """
    if not all("=" in value for value in values):
        raise UsageError("name the group as FIELD=VALUE, such as service=shop")
    # Spaces are a part of a group's value.
    group = dict(value.split("=", 1) for value in values)
    if len(group) < len(values):
        raise UsageError("name each field only once, and repeat the command for another group")
    with invocation.admin() as admin:
        if invocation.dry_run:
            admin.describe_alert(name)
            invocation.output.note(f"would make rule {name} forget {' '.join(values)}")
            return
        count = admin.forget_alert_groups(name, group)
    invocation.output.note(f"rule {name} forgot {counted(count, 'group')}")
    invocation.output.show({"name": name, "forgottenTotal": count})


def delete(invocation: Invocation, name: options.Name) -> None:
    """Delete a rule.

    Its history and its destinations remain.
    """
    with invocation.admin() as admin:
        stored = admin.describe_alert(name)
        if invocation.dry_run:
            invocation.output.note(f"would delete rule {name}")
            return
        invocation.confirm(f"Delete the alert rule {name}?")
        admin.delete_alert(name, revision=stored.revision)
    invocation.output.note(f"rule {name} deleted")
    invocation.output.show({"name": name})


def history(
    invocation: Invocation,
    name: Annotated[
        str | None,
        typer.Argument(
            metavar="NAME", help="List only the events of this rule.", autocompletion=complete_alert
        ),
    ] = None,
    since: Annotated[
        str, typer.Option("--since", metavar="TIME", help="List the events from this time on.")
    ] = "",
    last: Annotated[
        int,
        typer.Option(
            "-n", "--last", metavar="N", help="List the newest N events.", min=1, max=10_000
        ),
    ] = 100,
) -> None:
    """List when rules fired, resolved and failed, oldest first."""
    since_ms = time_of("--since", since, now_ms())
    with invocation.admin() as admin:
        events = admin.list_alert_history(name or "", since=since_ms, limit=last)
        if name and not events:  # A misspelt name must not look like a rule that never fired.
            admin.describe_alert(name)
    reports.show_events(invocation.output, events[::-1])
    if len(events) == last:
        invocation.output.note("there may be older events: raise --last to list them")


def _destination_names(to: options.To) -> list[str]:
    if any("://" in destination for destination in to or ()):
        raise UsageError(f"--to takes names; pass a URL with {ANY_URL_OPTION}")
    return options.split(to or ())


@contextmanager
def _explaining_denial(invocation: Invocation, *, has_urls: bool) -> Iterator[None]:
    from millstream import PermissionDeniedError

    try:
        yield
    except PermissionDeniedError:
        if has_urls:
            invocation.output.warn(
                "Only an administrator may pass a URL. Other users pass --to with a name\n"
                "from `millstream alert destination list`."
            )
        raise


def _check_name_is_first(name: str) -> None:
    if name == LOG_TOPICS or is_pattern(name):
        raise UsageError("the first argument is a name for the rule, and the topics follow it")
