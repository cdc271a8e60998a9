"""The table of all commands, and the groups that load a command when it is first used.

Building every command and importing its dependencies would take longer than most commands run.

The help is Typer's plain one. Its rich form would make `--help` take 490 ms instead of 340 ms.
"""

import inspect
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from importlib import import_module
from itertools import chain
from typing import Any

import typer
from typer.core import TyperCommand, TyperGroup

from millstream_server.cli.invocation.failures import EXIT_ERROR
from millstream_server.cli.invocation.invocation import (
    DEFAULT_TIMEOUT_S,
    Access,
    with_common_options,
)


@dataclass(frozen=True)
class Command:
    """A command. The docstring of its function is its help text."""

    name: str
    # ``module:function``, relative to ``millstream_server``.
    function: str
    access: Access
    # The names that users know from the shell, such as `ls`. The help does not list them.
    aliases: Sequence[str] = ()
    # The exit code for every error, instead of the usual ones.
    error_exit_code: int | None = None
    # Whether the function receives ``--`` among its arguments.
    keeps_separator: bool = False
    # The default of --timeout.
    timeout_s: float = DEFAULT_TIMEOUT_S


@dataclass(frozen=True)
class CommandGroup:
    """A command that has subcommands. A group without any is unlisted, and only shows its help."""

    name: str
    help: str
    commands: Sequence["Command | CommandGroup"]
    # The subcommand that runs if the arguments name none.
    default: str = ""


Entries = Sequence[Command | CommandGroup]

# Typer adds these options. The documented way is `millstream completion`.
_COMPLETION_OPTIONS = ("install_completion", "show_completion")

_EVERYDAY: Entries = (
    Command("up", "cli.commands.nodes.up:up", Access.LOCAL),
    Command("ship", "shipper.command:ship", Access.WRITE, keeps_separator=True),
    Command("search", "cli.commands.logs.search:search", Access.READ, error_exit_code=EXIT_ERROR),
    Command("tail", "cli.commands.logs.tail:tail", Access.READ, error_exit_code=EXIT_ERROR),
    CommandGroup(
        "alert",
        "Create, test and mute alerts on logs, consumers and health.",
        (
            Command("list", "cli.commands.alerts.alert:list_alerts", Access.READ, ("ls",)),
            Command("create", "cli.commands.alerts.alert:create", Access.WRITE),
            Command("recommend", "cli.commands.alerts.alert:recommend", Access.WRITE),
            Command("describe", "cli.commands.alerts.alert:describe", Access.READ, ("show",)),
            Command("test", "cli.commands.alerts.alert:backtest", Access.READ),
            Command("history", "cli.commands.alerts.alert:history", Access.READ),
            Command("mute", "cli.commands.alerts.alert:mute", Access.WRITE),
            Command("unmute", "cli.commands.alerts.alert:unmute", Access.WRITE),
            Command("forget", "cli.commands.alerts.alert:forget", Access.WRITE),
            Command("delete", "cli.commands.alerts.alert:delete", Access.CONFIRM, ("rm",)),
            Command("apply", "cli.commands.alerts.apply:apply", Access.WRITE),
            Command("export", "cli.commands.alerts.apply:export", Access.READ),
            Command("adopt", "cli.commands.alerts.adoption:adopt", Access.WRITE),
            CommandGroup(
                "destination",
                "Create, test and delete the receivers of notifications.",
                (
                    Command(
                        "list",
                        "cli.commands.alerts.destination:list_destinations",
                        Access.READ,
                        ("ls",),
                    ),
                    Command("create", "cli.commands.alerts.destination:create", Access.WRITE),
                    Command("test", "cli.commands.alerts.destination:send_test", Access.WRITE),
                    Command(
                        "delete", "cli.commands.alerts.destination:delete", Access.CONFIRM, ("rm",)
                    ),
                ),
            ),
        ),
    ),
    CommandGroup(
        "topic",
        "List, create, configure and delete topics.",
        (
            Command("list", "cli.commands.topics.topic:list_topics", Access.READ, ("ls",)),
            Command("create", "cli.commands.topics.topic:create", Access.CONFIRM),
            Command("describe", "cli.commands.topics.topic:describe", Access.READ, ("show",)),
            Command("delete", "cli.commands.topics.topic:delete", Access.CONFIRM, ("rm",)),
            Command("add-partitions", "cli.commands.topics.topic:add_partitions", Access.WRITE),
            Command("trim", "cli.commands.topics.trim:trim", Access.CONFIRM),
            Command("resume-archiving", "cli.commands.topics.archiving:resume", Access.CONFIRM),
            Command("describe-config", "cli.commands.topics.config:describe_config", Access.READ),
            Command("alter-config", "cli.commands.topics.config:alter_config", Access.CONFIRM),
        ),
    ),
    Command("produce", "cli.commands.records.produce:produce", Access.WRITE),
    Command("consume", "cli.commands.records.consume:consume", Access.WRITE),
    Command("health", "cli.commands.clusters.health:health", Access.READ),
)
_LOGS: Entries = (
    Command("fields", "cli.commands.logs.fields:fields", Access.READ, error_exit_code=EXIT_ERROR),
    Command(
        "patterns", "cli.commands.logs.patterns:patterns", Access.READ, error_exit_code=EXIT_ERROR
    ),
    Command("trace", "cli.commands.logs.trace:trace", Access.READ, error_exit_code=EXIT_ERROR),
    Command("sql", "sql.command:sql", Access.READ, error_exit_code=EXIT_ERROR),
    Command("usage", "cli.commands.logs.usage:usage", Access.READ, error_exit_code=EXIT_ERROR),
    CommandGroup(
        "dashboard",
        "Export and apply the console's dashboards as files.",
        (
            Command(
                "list", "cli.commands.dashboards.dashboard:list_dashboards", Access.READ, ("ls",)
            ),
            Command("export", "cli.commands.dashboards.dashboard:export", Access.READ),
            Command("apply", "cli.commands.dashboards.dashboard:apply", Access.WRITE),
            Command("delete", "cli.commands.dashboards.dashboard:delete", Access.CONFIRM, ("rm",)),
        ),
    ),
    CommandGroup(
        "parser",
        "Create and test parsers for your own log formats.",
        (
            Command("list", "cli.commands.parsers.parser:list_parsers", Access.READ, ("ls",)),
            Command("create", "cli.commands.parsers.parser:create", Access.CONFIRM),
            Command("describe", "cli.commands.parsers.parser:describe", Access.READ, ("show",)),
            Command("test", "cli.commands.parsers.parser:try_parser", Access.READ),
            Command("alter", "cli.commands.parsers.parser:alter", Access.CONFIRM),
            Command("delete", "cli.commands.parsers.parser:delete", Access.CONFIRM, ("rm",)),
        ),
    ),
    CommandGroup(
        "policy",
        "Mask secrets and drop noise before lines are stored.",
        (
            Command("list", "cli.commands.policies.listing:list_policies", Access.READ, ("ls",)),
            Command("create", "cli.commands.policies.change:create", Access.CONFIRM),
            Command("describe", "cli.commands.policies.listing:describe", Access.READ, ("show",)),
            Command("test", "cli.commands.policies.trial:try_policy", Access.READ),
            Command("alter", "cli.commands.policies.change:alter", Access.CONFIRM),
            Command("confirm", "cli.commands.policies.confirmation:confirm", Access.CONFIRM),
            Command("delete", "cli.commands.policies.change:delete", Access.CONFIRM, ("rm",)),
            Command("hash", "cli.commands.policies.hashing:hash_value", Access.READ),
            Command("detectors", "cli.commands.policies.listing:list_detectors", Access.READ),
        ),
    ),
    Command("erase", "cli.commands.erasure.erase:erase", Access.CONFIRM),
    # An assistant should learn soon that the cluster is down.
    Command("mcp", "mcp.command:mcp", Access.READ, timeout_s=3),
)
_CONSUMERS: Entries = (
    CommandGroup(
        "group",
        "Inspect consumer groups, and reset or delete their offsets.",
        (
            Command("list", "cli.commands.groups.group:list_groups", Access.READ, ("ls",)),
            Command("describe", "cli.commands.groups.group:describe", Access.READ, ("show",)),
            Command("reset", "cli.commands.groups.reset:reset", Access.WRITE),
            Command("skip", "cli.commands.groups.skip:skip", Access.WRITE),
            Command("delete", "cli.commands.groups.group:delete", Access.CONFIRM, ("rm",)),
            Command("offset-delete", "cli.commands.groups.group:offset_delete", Access.CONFIRM),
        ),
    ),
    CommandGroup(
        "queue",
        "Inspect and change queues, and send their dead letters again.",
        (
            Command("list", "cli.commands.queues.reports:list_queues", Access.READ, ("ls",)),
            Command("describe", "cli.commands.queues.reports:describe", Access.READ, ("show",)),
            Command("dead-letters", "cli.commands.queues.dead_letters:show", Access.READ),
            Command("retry", "cli.commands.queues.dead_letters:retry", Access.CONFIRM),
            Command("alter", "cli.commands.queues.changes:alter", Access.WRITE),
            Command("reset", "cli.commands.queues.changes:reset", Access.WRITE),
            Command("purge", "cli.commands.queues.changes:purge", Access.CONFIRM),
            Command("delete", "cli.commands.queues.changes:delete", Access.CONFIRM, ("rm",)),
        ),
    ),
    CommandGroup(
        "record",
        "Show one record with its readers, or send it again.",
        (
            Command("show", "cli.commands.records.single_record:show", Access.READ),
            Command("resend", "cli.commands.records.single_record:resend", Access.WRITE),
        ),
    ),
    CommandGroup(
        "transaction",
        "List, describe and abort transactions.",
        (
            Command(
                "list", "cli.commands.groups.transaction:list_transactions", Access.READ, ("ls",)
            ),
            Command("describe", "cli.commands.groups.transaction:describe", Access.READ, ("show",)),
            Command("abort", "cli.commands.groups.transaction:abort", Access.CONFIRM),
        ),
    ),
    CommandGroup(
        "schema",
        "List, compare, check, register and import schemas.",
        (
            Command("list", "cli.commands.schemas.listing:list_subjects", Access.READ, ("ls",)),
            Command("show", "cli.commands.schemas.listing:show", Access.READ),
            Command("diff", "cli.commands.schemas.comparison:diff", Access.READ),
            Command(
                "check",
                "cli.commands.schemas.registration:check",
                Access.READ,
                error_exit_code=EXIT_ERROR,
            ),
            Command("register", "cli.commands.schemas.registration:register", Access.WRITE),
            Command("delete", "cli.commands.schemas.deletion:delete", Access.CONFIRM, ("rm",)),
            Command("config", "cli.commands.schemas.config:config", Access.WRITE),
            Command(
                "import",
                "cli.commands.schemas.importing:import_registry",
                Access.CONFIRM,
                timeout_s=60,
            ),
        ),
    ),
)
_ACCESS: Entries = (
    Command("login", "cli.commands.login.commands:login", Access.READ),
    Command("logout", "cli.commands.login.commands:logout", Access.WRITE),
    Command("whoami", "cli.commands.security.whoami:whoami", Access.READ),
    CommandGroup(
        "user",
        "Create and delete users, and change their passwords.",
        (
            Command("list", "cli.commands.security.user:list_users", Access.READ, ("ls",)),
            Command("create", "cli.commands.security.user:create", Access.WRITE),
            Command("passwd", "cli.commands.security.user:passwd", Access.WRITE),
            Command("delete", "cli.commands.security.user:delete", Access.CONFIRM, ("rm",)),
            Command("unbind", "cli.commands.security.user:unbind", Access.CONFIRM),
        ),
    ),
    CommandGroup(
        "token",
        "Create, list and revoke API tokens.",
        (
            Command("list", "cli.commands.security.token:list_tokens", Access.READ, ("ls",)),
            Command("create", "cli.commands.security.token:create", Access.WRITE),
            Command("revoke", "cli.commands.security.token:revoke", Access.CONFIRM, ("rm",)),
        ),
    ),
    CommandGroup(
        "acl",
        "Allow and deny operations, and explain access decisions.",
        (
            Command("list", "cli.commands.security.acl:list_acls", Access.READ, ("ls",)),
            Command("grant", "cli.commands.security.acl:grant", Access.WRITE),
            Command("allow", "cli.commands.security.acl:allow", Access.WRITE),
            Command("deny", "cli.commands.security.acl:deny", Access.WRITE),
            Command("copy", "cli.commands.security.acl:copy", Access.WRITE),
            Command("delete", "cli.commands.security.acl:delete", Access.CONFIRM, ("rm",)),
            Command(
                "check", "cli.commands.security.acl:check", Access.READ, error_exit_code=EXIT_ERROR
            ),
        ),
    ),
    CommandGroup(
        "quota",
        "Limit the traffic of users and clients.",
        (
            Command("list", "cli.commands.security.quota:list_quotas", Access.READ, ("ls",)),
            Command("set", "cli.commands.security.quota:set_", Access.WRITE),
            Command("unset", "cli.commands.security.quota:unset", Access.WRITE),
        ),
    ),
    CommandGroup(
        "tls",
        "Create certificates for development.",
        (Command("init", "cli.commands.security.tls:init", Access.LOCAL),),
    ),
)
_CLUSTER: Entries = (
    CommandGroup(
        "cluster",
        "Describe the cluster, list its problems, and replicate its topics.",
        (
            Command("describe", "cli.commands.clusters.cluster:describe", Access.READ, ("show",)),
            Command("apply", "cli.commands.declarative.apply:apply", Access.CONFIRM),
            Command("health", "cli.commands.clusters.cluster:health", Access.READ),
            Command("replicate", "cli.commands.clusters.replicate:replicate", Access.WRITE),
            Command("confirm-retention", "cli.commands.clusters.retention:confirm", Access.CONFIRM),
            Command("accept-clock", "cli.commands.clusters.clock:accept", Access.CONFIRM),
        ),
    ),
    CommandGroup(
        "broker",
        "Inspect, drain and decommission brokers.",
        (
            Command("list", "cli.commands.clusters.broker:list_brokers", Access.READ, ("ls",)),
            Command("describe", "cli.commands.clusters.broker:describe", Access.READ, ("show",)),
            Command("drain", "cli.commands.clusters.broker:drain", Access.CONFIRM),
            Command("decommission", "cli.commands.clusters.broker:decommission", Access.CONFIRM),
        ),
    ),
    CommandGroup(
        "partition",
        "Elect partition leaders and reassign replicas.",
        (
            Command("elect", "cli.commands.clusters.partition:elect", Access.CONFIRM),
            Command("reassign", "cli.commands.clusters.partition:reassign", Access.WRITE),
            Command("reassignments", "cli.commands.clusters.partition:reassignments", Access.READ),
        ),
    ),
    CommandGroup(
        "node",
        "Unregister a broker or a coordinator.",
        (Command("unregister", "cli.commands.clusters.registration:unregister", Access.CONFIRM),),
    ),
    CommandGroup(
        "metadata",
        "Inspect and change the metadata nodes.",
        (
            CommandGroup(
                "quorum",
                "Inspect the Raft quorum of the metadata nodes, and change its voters.",
                (
                    Command(
                        "describe", "cli.commands.clusters.quorum:describe", Access.READ, ("show",)
                    ),
                    Command("add", "cli.commands.clusters.quorum:add", Access.WRITE),
                    Command("remove", "cli.commands.clusters.quorum:remove", Access.CONFIRM),
                    Command("replace", "cli.commands.clusters.quorum:replace", Access.CONFIRM),
                    Command("move", "cli.commands.clusters.quorum:move", Access.WRITE),
                ),
            ),
        ),
    ),
    CommandGroup(
        "backup",
        "Back up the cluster, and check its backups.\n\n"
        "`millstream backup URL` is short for `millstream backup create URL`.",
        (
            Command("create", "cli.commands.backups.backup:create", Access.WRITE),
            Command("forget", "cli.commands.backups.forget:forget", Access.CONFIRM),
            Command("status", "cli.commands.backups.status:status", Access.READ),
            Command("verify", "cli.commands.backups.backup:verify", Access.LOCAL),
        ),
        default="create",
    ),
    Command("restore", "cli.commands.backups.restore:restore", Access.WRITE),
)
_MACHINE: Entries = (
    CommandGroup(
        "setup",
        "Install a secured node or `ship` as a systemd service.",
        (
            Command("server", "installer.server:server", Access.LOCAL),
            Command("invite", "installer.invite:invite", Access.LOCAL),
            Command("ship", "installer.ship:ship", Access.LOCAL),
            Command("renew", "installer.renew:renew", Access.LOCAL),
            Command("unit", "installer.unit:unit", Access.LOCAL),
        ),
    ),
    Command("format", "cli.commands.nodes.node:format_", Access.LOCAL),
    Command("serve", "cli.commands.nodes.node:serve", Access.LOCAL),
    CommandGroup(
        "config",
        "Inspect the configuration of a node.",
        (Command("show", "cli.commands.nodes.config:show", Access.LOCAL),),
    ),
    CommandGroup(
        "log",
        "Dump and verify segment files on this machine.",
        (
            Command("dump", "cli.commands.nodes.log:dump", Access.LOCAL),
            Command("verify", "cli.commands.nodes.log:verify", Access.LOCAL),
        ),
    ),
    # Newcomers type this to read their logs.
    CommandGroup(
        "logs",
        "To read your logs, use one of these commands:\n\n"
        "    millstream search @logs --since 1h 'level>=error'\n"
        "    millstream tail @logs\n\n"
        "`millstream ship` sends logs, and `millstream --help` lists all commands.",
        (),
    ),
    Command("completion", "cli.commands.completion:completion", Access.LOCAL),
)
# The sections of `millstream --help`, by title.
_SECTIONS = {
    "Everyday commands": _EVERYDAY,
    "Logs and traces": _LOGS,
    "Consumers, transactions and schemas": _CONSUMERS,
    "Logins and permissions": _ACCESS,
    "Operating a cluster": _CLUSTER,
    "This machine": _MACHINE,
}
COMMANDS: Entries = tuple(entry for entries in _SECTIONS.values() for entry in entries)


class LazyGroup(TyperGroup):
    """A group that builds each of its commands on first use. By default it is the root group."""

    def __init__(
        self, sections: Mapping[str, Entries] = _SECTIONS, default: str = "", **settings: Any
    ) -> None:
        super().__init__(**settings)
        self._sections = sections
        self._default = default
        self.commands = _LazyCommands(chain(*sections.values()))  # type: ignore[assignment]

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Insert the default subcommand if the arguments name none."""
        is_named = args and args[0] in (*self.commands, *ctx.help_option_names)
        if self._default and not is_named and not ctx.resilient_parsing:
            args = [self._default, *args]
        return super().parse_args(ctx, args)

    def list_commands(self, ctx: Any) -> list[str]:
        """Return the names of the commands without building them."""
        return list(self.commands)

    def format_options(self, ctx: Any, formatter: Any) -> None:
        """Write the commands by section, and then the options."""
        for title, entries in self._sections.items():
            commands = (self.commands[entry.name] for entry in entries)
            if rows := [(one.name, _summary(one)) for one in commands if not one.hidden]:
                with formatter.section(title):
                    formatter.write_dl(rows)
        _format_parameters(self, ctx, formatter)


class _Command(TyperCommand):
    def format_options(self, ctx: Any, formatter: Any) -> None:
        _format_parameters(self, ctx, formatter)


class _CommandWithSeparator(_Command):
    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        if "--" in args:  # The parser removes only the first one.
            args.insert(args.index("--"), "--")
        return super().parse_args(ctx, args)


class _LazyCommands(Mapping[str, Any]):
    """Typer's commands by name and by alias. The help and completion offer no aliases."""

    def __init__(self, entries: Iterable[Command | CommandGroup]) -> None:
        self._entries = {
            name: entry
            for entry in entries
            for name in (entry.name, *(entry.aliases if isinstance(entry, Command) else ()))
        }
        self._built: dict[str, Any] = {}

    def __getitem__(self, name: str) -> Any:
        if name not in self._built:
            self._built[name] = _build(self._entries[name], name)
        return self._built[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._entries)

    def __len__(self) -> int:
        return len(self._entries)


def _build(entry: Command | CommandGroup, name: str) -> Any:
    if isinstance(entry, CommandGroup):
        return LazyGroup(
            {"Commands": entry.commands},
            entry.default,
            name=name,
            help=_with_unwrapped_examples(entry.help),
            hidden=not entry.commands,
            no_args_is_help=True,
            rich_markup_mode=None,
        )
    module, _, function_name = entry.function.partition(":")
    function = getattr(import_module(f"millstream_server.{module}"), function_name)
    single = typer.Typer(add_completion=False, rich_markup_mode=None)
    register = single.command(
        name,
        cls=_CommandWithSeparator if entry.keeps_separator else _Command,
        help=_with_unwrapped_examples(inspect.cleandoc(function.__doc__ or "")),
        hidden=name != entry.name,
    )
    register(with_common_options(function, entry.access, entry.error_exit_code, entry.timeout_s))
    return typer.main.get_command(single)


def _with_unwrapped_examples(text: str) -> str:
    """Mark each indented paragraph, so that Typer keeps its lines."""
    return text.replace("\n\n ", "\n\n\b\n ")


def _summary(command: Any) -> str:
    return str(command.help.partition("\n\n")[0])


def _format_parameters(command: Any, ctx: Any, formatter: Any) -> None:
    """Write Typer's descriptions of the parameters by section, which only its rich help would do.
    Arguments have no Python types, and a default of 0, which means unset, is left out."""
    sections = defaultdict(list)
    for parameter in command.get_params(ctx):
        parameter.show_default = bool(parameter.default)
        if parameter.name in _COMPLETION_OPTIONS or not (row := parameter.get_help_record(ctx)):
            continue
        term, text = row
        if parameter.param_type_name == "argument":
            sections["Arguments"].append((parameter.metavar, text))
        else:
            text += "  [repeatable]" * parameter.multiple
            sections[parameter.rich_help_panel or "Options"].append((term, text))
    for title, rows in sections.items():
        with formatter.section(title):
            formatter.write_dl(rows)
