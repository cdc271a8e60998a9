"""``millstream cluster apply``: makes a cluster have everything that a file declares."""

import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from millstream_server.cli.commands.alerts.reports import note_changes
from millstream_server.cli.commands.dashboards import dashboard as dashboard_commands
from millstream_server.cli.commands.declarative.masked_parsers import broken_parser_warnings
from millstream_server.cli.commands.parsers import reports as parser_reports
from millstream_server.cli.commands.parsers.affected_policies import warn_about_policies
from millstream_server.cli.commands.policies import approval
from millstream_server.cli.commands.policies import reports as policy_reports
from millstream_server.cli.commands.policies.time_limits import CHANGE_S, FILE_PREVIEWS_S, limit_s
from millstream_server.cli.commands.security.users import check_password_name, obtain_password
from millstream_server.cli.invocation.invocation import Invocation

if TYPE_CHECKING:
    from millstream import Admin, Policy

_PAUSE_S = 2.0


def apply(
    invocation: Invocation,
    path: Annotated[str, typer.Argument(metavar="FILE", help="A YAML or JSON file.")],
    how_to_confirm: Annotated[
        str,
        typer.Option(
            metavar="TEXT", help="The advice that replaces --yes in the Helm chart.", hidden=True
        ),
    ] = Invocation.how_to_confirm,
) -> None:
    """Apply a file of topics, users, ACLs, parsers, policies, alerts and dashboards.

    You can run the command repeatedly. It removes no topic, setting, user, denial, parser or policy
    that the file omits. It waits for up to `--timeout` for a cluster that is still starting. Before
    it changes anything, it asks if a grant would be revoked, a topic would lose or unseal records
    or move its keys, a parser would change the lines that a policy matches, or a policy would drop
    errors or most lines of a topic. An unchanged file needs no confirmation. For example:

        source: shop
        topics:
        - name: otlp-logs
          partitions: 6
          settings:
            retention.ms: 30d
        users:
        - name: shipper
          passwordFile: shipper.password
        acls:
        - user: shipper
          operations: [write]
          topics: [otlp-logs]
        parsers:
        - name: billing
          where: service=billing
          pattern: '<time> <level> <message>'
        policies:
        - name: secrets
          topics: '@logs'
          mask: [email, bearer-token]

    A file with a `source` adopts the grants that it lists, and revokes those that it later omits,
    unless another source has adopted them too. Give each file its own `source`. The command also
    lists the other ACLs of the file's users.

    A topic can also have a `replicationFactor`. An ACL can also have `groups`, `transactionalIds`,
    `host`, `cluster` (true or false) and `permission` (allow or deny). A `passwordFile` is relative
    to the file. A parser can also have `topics`, `timeLayout`, `timezone` and a mapping `levels`,
    and `regex`, `nginx`, `python` or `logback` instead of `pattern`.

    A policy can also have `where`, `fields`, `regexes` and `hash: true`, or `drop: true` or
    `sample: 10%` instead of a mask. New and changed policies are previewed as by
    `millstream policy create`, for up to 20 seconds in all. Policies are in force before the file's
    topics and users exist.

    The key `alerts` holds the content of a file for `millstream alert apply`. There, `prune: true`
    deletes the rules that the file now omits, and `adopt: true` makes you the owner of its rules.
    The key `dashboards` is that of `millstream dashboard apply`.
    """
    from millstream_server.cli.commands.declarative import access
    from millstream_server.cli.commands.declarative.declaration import parse_declaration
    from millstream_server.cli.commands.declarative.topics import (
        apply_topics,
        plan_topics,
        topic_risks,
    )

    invocation = replace(invocation, how_to_confirm=how_to_confirm)
    file = Path(path).absolute()
    declaration = parse_declaration(file.read_bytes(), path)
    acls = declaration.expanded_acls()
    passwords = {}
    for user in declaration.users:
        check_password_name(user.name)
        passwords[user.name] = obtain_password(str(file.parent / user.password_file), False)
    parsers = [parser.resolved() for parser in declaration.parsers]
    policies = [policy.resolved() for policy in declaration.policies]
    alerts = declaration.alerts
    rules, destinations = alerts.resolved(file.parent)
    has_alerts = bool(rules or destinations or alerts.prune)
    dashboards = [dashboard.resolved() for dashboard in declaration.dashboards]
    deadline_s = time.monotonic() + invocation.timeout_s
    with invocation.admin() as admin:
        changes = _when_ready(
            invocation, deadline_s, lambda: plan_topics(admin, declaration.topics)
        )
        apply_alerts = partial(
            admin.apply_alerts,
            rules,
            destinations,
            source=alerts.source_at(file),
            prune=alerts.prune,
            take_ownership=alerts.adopt,
        )
        if has_alerts:
            _when_ready(invocation, deadline_s, lambda: apply_alerts(validate_only=True))
        apply_dashboards = partial(admin.apply_dashboards, dashboards)
        if dashboards:
            _when_ready(invocation, deadline_s, lambda: apply_dashboards(validate_only=True))
        acl_plan = access.plan_acls(invocation, admin, acls, list(passwords), declaration.source)
        risks: list[str] = []
        if policies:
            planned = _when_ready(
                invocation, deadline_s, lambda: admin.apply_policies(policies, validate_only=True)
            )
            risks += _preview_policies(invocation, admin, policies, planned.actions, bool(parsers))
        if parsers:
            effects = _when_ready(invocation, deadline_s, lambda: admin.preview_parsers(parsers))
            warn_about_policies(invocation.output, effects)
            risks += [f"policy {each.policy}: the parsers may change its lines" for each in effects]
        risks += topic_risks(invocation, changes) + access.access_risks(acl_plan)
        # One question names every risk, because --yes confirms them all.
        if risks and not invocation.dry_run:
            invocation.confirm("\n".join((*risks, "Apply the file?")))
        changed_parsers = []
        # Policies and alert rules may need the fields of the parsers.
        if parsers:
            actions = admin.apply_parsers(parsers, validate_only=invocation.dry_run)
            parser_reports.note_changes(invocation, actions)
            changed_parsers = [each for each in parsers if actions[each.name] != "unchanged"]
        # A sender may be waiting for its topic or its login, and its first lines must be masked.
        if policies:
            policy_changes = admin.apply_policies(
                policies, validate_only=invocation.dry_run, timeout=limit_s(invocation, CHANGE_S)
            )
            policy_reports.note_changes(invocation, policy_changes)
        apply_topics(invocation, admin, changes)
        if policies and not invocation.dry_run:
            names = [policy.name for policy in policies]
            policy_reports.warn_about_stored_risks(invocation.output, admin, names)
        warnings = broken_parser_warnings(
            admin, changed_parsers, policies, are_stored=not invocation.dry_run
        )
        policy_reports.warn(invocation.output, warnings)
        if acls or passwords:
            access.apply_access(invocation, admin, acl_plan, acls, passwords)
        if has_alerts:
            note_changes(invocation, apply_alerts(validate_only=invocation.dry_run))
        if dashboards:
            applied = apply_dashboards(validate_only=invocation.dry_run)
            dashboard_commands.note_changes(invocation, applied)
        # This comes last, because the caller may lose its own permissions.
        access.release_grants(invocation, admin, acl_plan)


def _when_ready[T](invocation: Invocation, deadline_s: float, step: Callable[[], T]) -> T:
    """Retry a step while the cluster is starting, and print each reason once."""
    from millstream import MillstreamError
    from millstream_server.cli.commands.declarative.topics import MissingBrokersError

    reason = ""
    while True:
        try:
            return step()
        except (MillstreamError, MissingBrokersError) as error:
            # A new cluster returns UNSUPPORTED until its metadata version is raised.
            is_starting = isinstance(error, MissingBrokersError) or error.code == "UNSUPPORTED"
            if not is_starting or time.monotonic() > deadline_s:
                raise
            if error.message != reason:
                reason = error.message
                invocation.output.note(f"waiting for the cluster: {reason}")
        time.sleep(_PAUSE_S)


def _preview_policies(
    invocation: Invocation,
    admin: "Admin",
    policies: Sequence["Policy"],
    actions: Mapping[str, str],
    has_parsers: bool,
) -> list[str]:
    """Preview the new and changed policies, and return a line for each that needs confirmation."""
    changed = [policy for policy in policies if actions[policy.name] != "unchanged"]
    deadline_s = time.monotonic() + FILE_PREVIEWS_S
    risky = []
    for policy in changed:
        invocation.output.note(f"previewing policy {policy.name}")
        if approval.preview(invocation, admin, policy, actions[policy.name], deadline_s).is_risky:
            risky.append(policy.name)
    if changed and has_parsers:
        invocation.output.note("The previews use the stored parsers, not those of the file.")
    return [f"policy {name}: {approval.CONSEQUENCE}" for name in risky]
