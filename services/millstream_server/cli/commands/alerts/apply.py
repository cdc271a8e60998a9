"""``millstream alert apply`` and ``millstream alert export``."""

import sys
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from millstream_server.cli.commands.alerts import reports
from millstream_server.cli.commands.alerts.destination_options import with_kinds_in_help
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.names import complete_alert


@with_kinds_in_help
def apply(
    invocation: Invocation,
    path: Annotated[
        str, typer.Argument(metavar="FILE", help="A YAML or JSON file, or `-` for stdin.")
    ],
    prune: Annotated[
        bool,
        typer.Option("--prune", help="Delete your rules that this file created and now omits."),
    ] = False,
) -> None:
    """Create and update the rules and destinations of a file.

    You can run the command repeatedly. If any entry is invalid, it changes nothing. For example:

        source: shop
        destinations:
        - name: oncall
          kind: slack
          urlEnv: SLACK_URL
        rules:
        - name: checkout-errors
          topics: logs.*
          query: service=shop level>=error
          above: 10
          within: 5m
          for: 2m
          keepFiring: 10m
          to: [oncall]
        - name: billing-behind
          lag: 10m
          groups: billing

    A rule can also have `below`, `silence`, `newPattern`, `stats`, `by`, `baseline`, `backlog`,
    `retention`, `watch`, `findings`, `ignoreFindings`, `remind`, `labels` and `description`, as in
    `millstream alert create`.

    A destination's `kind` is {kinds}. It has a `url`, a `urlEnv`, or a
    `urlFile` that is relative to the file. For PagerDuty, these hold the key. An e-mail also has
    `recipients` and a `sender`. A template has a `body` or a `bodyFile`, and may have a
    `contentType` and a list of `headers`, each with a `name` and a `value`, `valueEnv` or
    `valueFile`.

    `--prune` recognizes the file by its `source`, or else by its absolute path.
    """
    from millstream_server.cli.commands.alerts.rule_file import RuleFile
    from millstream_server.cli.invocation.yaml_file import parse_yaml

    file = Path(path)
    content = sys.stdin.buffer.read() if path == "-" else file.read_bytes()
    declared = parse_yaml(content, "stdin" if path == "-" else path, RuleFile)
    # The paths of pipes, such as /dev/fd/63, are the same for different contents.
    is_pipe = path == "-" or path.startswith("/dev/")
    source = declared.source if is_pipe else declared.source_at(file)
    if prune and not source:
        raise UsageError("to use --prune with a pipe, name the rules' origin with the key `source`")
    rules, destinations = declared.resolved(file.parent)
    with invocation.admin() as admin:
        changes = admin.apply_alerts(
            rules, destinations, source=source, prune=prune, validate_only=invocation.dry_run
        )
    if not changes:
        invocation.output.note("the file declares no rule and no destination")
    reports.show_changes(invocation, changes)


def export(
    invocation: Invocation,
    names: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="NAME", help="Export only these rules.", autocompletion=complete_alert
        ),
    ] = None,
) -> None:
    """Print rules as a file for `millstream alert apply`.

    The file declares no destinations, because their URLs are secret.
    """
    import msgspec

    from millstream_server.cli.commands.alerts.rule_file import DeclaredRule

    with invocation.admin() as admin:
        alerts = map(admin.describe_alert, dict.fromkeys(names)) if names else admin.list_alerts()
        rules = [DeclaredRule.of(alert.rule) for alert in alerts]
    output = invocation.output
    if output.prints_tables:
        output = replace(output, form="yaml")
    output.show({"rules": msgspec.to_builtins(rules)})
