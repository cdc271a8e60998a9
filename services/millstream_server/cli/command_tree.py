"""The table of all commands, and the groups that load a command when it is first used.

Building every command and importing its dependencies would take longer than most commands run.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from importlib import import_module
from typing import Any

import typer
from typer.core import TyperCommand, TyperGroup

from millstream_server.cli.help import format_help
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
    # ``module:function``, relative to the package ``commands``.
    function: str
    access: Access
    # Other names that work, but that the help does not list.
    aliases: Sequence[str] = ()
    # The exit code for every error, instead of the usual ones.
    error_exit_code: int | None = None
    # Whether the function receives ``--`` among its arguments.
    keeps_separator: bool = False
    # The default of --timeout.
    timeout_s: float = DEFAULT_TIMEOUT_S


@dataclass(frozen=True)
class CommandGroup:
    """A command that has subcommands."""

    name: str
    help: str
    commands: Sequence["Command | CommandGroup"]
    aliases: Sequence[str] = ()
    # The subcommand that runs if the arguments name none.
    default: str = ""


# In the order of the help.
COMMANDS: Sequence[Command | CommandGroup] = (
    Command("up", "nodes.up:up", Access.LOCAL),
    Command("search", "logs.search:search", Access.READ, error_exit_code=EXIT_ERROR),
    Command("tail", "logs.tail:tail", Access.READ, error_exit_code=EXIT_ERROR),
    Command("fields", "logs.fields:fields", Access.READ, error_exit_code=EXIT_ERROR),
    Command("patterns", "logs.patterns:patterns", Access.READ, error_exit_code=EXIT_ERROR),
    Command("trace", "logs.trace:trace", Access.READ, error_exit_code=EXIT_ERROR),
    Command("sql", "sql.command:sql", Access.READ, error_exit_code=EXIT_ERROR),
    Command("usage", "logs.usage:usage", Access.READ, error_exit_code=EXIT_ERROR),
    # An assistant should learn soon that the cluster is down.
    Command("mcp", "mcp.command:mcp", Access.READ, timeout_s=3),
    CommandGroup(
        "alert",
        "Create, test and mute alerts on log lines.",
        (
            Command("list", "alerts.alert:list_alerts", Access.READ, ("ls",)),
            Command("create", "alerts.alert:create", Access.WRITE),
            Command("describe", "alerts.alert:describe", Access.READ, ("show",)),
            Command("test", "alerts.alert:backtest", Access.READ),
            Command("history", "alerts.alert:history", Access.READ),
            Command("mute", "alerts.alert:mute", Access.WRITE),
            Command("unmute", "alerts.alert:unmute", Access.WRITE),
            Command("delete", "alerts.alert:delete", Access.CONFIRM, ("rm",)),
            Command("apply", "alerts.apply:apply", Access.WRITE),
            Command("export", "alerts.apply:export", Access.READ),
            Command("adopt", "alerts.adoption:adopt", Access.WRITE),
            CommandGroup(
                "destination",
                "Create, test and delete the receivers of notifications.",
                (
                    Command("list", "alerts.destination:list_destinations", Access.READ, ("ls",)),
                    Command("create", "alerts.destination:create", Access.WRITE, ("add",)),
                    Command("test", "alerts.destination:send_test", Access.WRITE),
                    Command("delete", "alerts.destination:delete", Access.CONFIRM, ("rm",)),
                ),
                ("destinations",),
            ),
        ),
        ("alerts",),
    ),
    CommandGroup(
        "dashboard",
        "Export and apply the console's dashboards as files.",
        (
            Command("list", "dashboards.dashboard:list_dashboards", Access.READ, ("ls",)),
            Command("export", "dashboards.dashboard:export", Access.READ),
            Command("apply", "dashboards.dashboard:apply", Access.WRITE),
            Command("delete", "dashboards.dashboard:delete", Access.CONFIRM, ("rm",)),
        ),
        ("dashboards",),
    ),
    CommandGroup(
        "parser",
        "Create and test parsers for your own log formats.",
        (
            Command("list", "parsers.parser:list_parsers", Access.READ, ("ls",)),
            Command("create", "parsers.parser:create", Access.CONFIRM),
            Command("describe", "parsers.parser:describe", Access.READ, ("show",)),
            Command("test", "parsers.parser:try_parser", Access.READ),
            Command("alter", "parsers.parser:alter", Access.CONFIRM),
            Command("delete", "parsers.parser:delete", Access.CONFIRM, ("rm",)),
        ),
        ("parsers",),
    ),
    CommandGroup(
        "policy",
        "Mask secrets and drop noise before lines are stored.",
        (
            Command("list", "policies.listing:list_policies", Access.READ, ("ls",)),
            Command("create", "policies.change:create", Access.CONFIRM),
            Command("describe", "policies.listing:describe", Access.READ, ("show",)),
            Command("test", "policies.trial:try_policy", Access.READ),
            Command("alter", "policies.change:alter", Access.CONFIRM),
            Command("confirm", "policies.confirmation:confirm", Access.CONFIRM),
            Command("delete", "policies.change:delete", Access.CONFIRM, ("rm",)),
            Command("hash", "policies.hashing:hash_value", Access.READ),
            Command("detectors", "policies.listing:list_detectors", Access.READ),
        ),
        ("policies",),
    ),
    Command("ship", "logs.ship:ship", Access.WRITE, keeps_separator=True),
    Command("produce", "records.produce:produce", Access.WRITE, ("pub",)),
    Command("consume", "records.consume:consume", Access.WRITE, ("sub",)),
    CommandGroup(
        "topic",
        "List, create, configure and delete topics.",
        (
            Command("list", "topics.topic:list_topics", Access.READ, ("ls",)),
            Command("create", "topics.topic:create", Access.WRITE),
            Command("describe", "topics.topic:describe", Access.READ, ("show",)),
            Command("delete", "topics.topic:delete", Access.CONFIRM, ("rm",)),
            Command("add-partitions", "topics.topic:add_partitions", Access.WRITE),
            Command("trim", "topics.trim:trim", Access.CONFIRM, ("delete-records",)),
            Command("resume-archiving", "topics.archiving:resume", Access.CONFIRM),
            Command(
                "describe-config",
                "topics.config:describe_config",
                Access.READ,
                ("describe-configs",),
            ),
            Command(
                "alter-config",
                "topics.config:alter_config",
                Access.CONFIRM,
                ("alter-configs",),
            ),
        ),
        ("topics",),
    ),
    CommandGroup(
        "group",
        "Inspect consumer groups, and reset or delete their offsets.",
        (
            Command("list", "groups.group:list_groups", Access.READ, ("ls",)),
            Command("describe", "groups.group:describe", Access.READ, ("show",)),
            Command("reset", "groups.reset:reset", Access.WRITE, ("reset-offsets", "seek")),
            Command("delete", "groups.group:delete", Access.CONFIRM, ("rm",)),
            Command(
                "offset-delete", "groups.group:offset_delete", Access.CONFIRM, ("delete-offsets",)
            ),
        ),
        ("groups",),
    ),
    CommandGroup(
        "queue",
        "Inspect and change queues, and send their dead letters again.",
        (
            Command("list", "queues.reports:list_queues", Access.READ, ("ls",)),
            Command("describe", "queues.reports:describe", Access.READ, ("show",)),
            Command("dead-letters", "queues.dead_letters:show", Access.READ),
            Command("retry", "queues.dead_letters:retry", Access.CONFIRM),
            Command("alter", "queues.changes:alter", Access.WRITE),
            Command("reset", "queues.changes:reset", Access.WRITE),
            Command("purge", "queues.changes:purge", Access.CONFIRM),
            Command("delete", "queues.changes:delete", Access.CONFIRM, ("rm",)),
        ),
        ("queues",),
    ),
    CommandGroup(
        "transaction",
        "List, describe and abort transactions.",
        (
            Command("list", "groups.transaction:list_transactions", Access.READ, ("ls",)),
            Command("describe", "groups.transaction:describe", Access.READ, ("show",)),
            Command("abort", "groups.transaction:abort", Access.CONFIRM),
        ),
        ("transactions", "txn"),
    ),
    CommandGroup(
        "partition",
        "Elect partition leaders and reassign replicas.",
        (
            Command("elect", "clusters.partition:elect", Access.CONFIRM, ("elect-leaders",)),
            Command("reassign", "clusters.partition:reassign", Access.WRITE),
            Command(
                "reassignments",
                "clusters.partition:reassignments",
                Access.READ,
                ("list-reassignments",),
            ),
        ),
        ("partitions",),
    ),
    CommandGroup(
        "broker",
        "Inspect, drain and decommission brokers.",
        (
            Command("list", "clusters.broker:list_brokers", Access.READ, ("ls",)),
            Command("describe", "clusters.broker:describe", Access.READ, ("show",)),
            Command("drain", "clusters.broker:drain", Access.CONFIRM),
            Command("decommission", "clusters.broker:decommission", Access.CONFIRM),
        ),
        ("brokers",),
    ),
    CommandGroup(
        "node",
        "Unregister a broker or a coordinator.",
        (Command("unregister", "clusters.registration:unregister", Access.CONFIRM),),
        ("nodes",),
    ),
    CommandGroup(
        "cluster",
        "Describe the cluster, list its problems, and replicate its topics.",
        (
            Command("describe", "clusters.cluster:describe", Access.READ, ("info", "show")),
            Command("apply", "declarative.apply:apply", Access.CONFIRM),
            Command("health", "clusters.cluster:health", Access.READ),
            Command("replicate", "clusters.replicate:replicate", Access.WRITE),
            Command("confirm-retention", "clusters.retention:confirm", Access.CONFIRM),
            Command("accept-clock", "clusters.clock:accept", Access.CONFIRM),
        ),
        ("clusters",),
    ),
    CommandGroup(
        "metadata",
        "Inspect and change the metadata nodes.",
        (
            CommandGroup(
                "quorum",
                "Inspect the Raft quorum of the metadata nodes, and change its voters.",
                (
                    Command("describe", "clusters.quorum:describe", Access.READ, ("show",)),
                    Command("add", "clusters.quorum:add", Access.WRITE),
                    Command("remove", "clusters.quorum:remove", Access.CONFIRM),
                    Command("replace", "clusters.quorum:replace", Access.CONFIRM),
                    Command("move", "clusters.quorum:move", Access.WRITE),
                ),
            ),
        ),
    ),
    Command("restore", "backups.restore:restore", Access.WRITE),
    CommandGroup(
        "backup",
        "Back up the cluster, and check its backups.\n\n"
        "`millstream backup URL` is short for `millstream backup create URL`.",
        (
            Command("create", "backups.backup:create", Access.WRITE),
            Command("status", "backups.status:status", Access.READ),
            Command("verify", "backups.backup:verify", Access.LOCAL),
        ),
        default="create",
    ),
    CommandGroup(
        "user",
        "Create and delete users, and change their passwords.",
        (
            Command("list", "security.user:list_users", Access.READ, ("ls",)),
            Command("create", "security.user:create", Access.WRITE),
            Command("passwd", "security.user:passwd", Access.WRITE),
            Command("delete", "security.user:delete", Access.CONFIRM, ("rm",)),
            Command("unbind", "security.user:unbind", Access.CONFIRM),
        ),
        ("users",),
    ),
    CommandGroup(
        "token",
        "Create, list and revoke API tokens.",
        (
            Command("list", "security.token:list_tokens", Access.READ, ("ls",)),
            Command("create", "security.token:create", Access.WRITE),
            Command("revoke", "security.token:revoke", Access.CONFIRM, ("delete", "rm")),
        ),
        ("tokens",),
    ),
    CommandGroup(
        "acl",
        "Allow and deny operations, and explain access decisions.",
        (
            Command("list", "security.acl:list_acls", Access.READ, ("ls",)),
            Command("grant", "security.acl:grant", Access.WRITE),
            Command("allow", "security.acl:allow", Access.WRITE),
            Command("deny", "security.acl:deny", Access.WRITE),
            Command("copy", "security.acl:copy", Access.WRITE),
            Command("delete", "security.acl:delete", Access.CONFIRM, ("rm",)),
            Command("check", "security.acl:check", Access.READ, error_exit_code=EXIT_ERROR),
        ),
        ("acls",),
    ),
    CommandGroup(
        "quota",
        "Limit the traffic of users and clients.",
        (
            Command("list", "security.quota:list_quotas", Access.READ, ("ls",)),
            Command("set", "security.quota:set_", Access.WRITE),
            Command("unset", "security.quota:unset", Access.WRITE),
        ),
        ("quotas",),
    ),
    CommandGroup(
        "tls",
        "Create certificates for development.",
        (Command("init", "security.tls:init", Access.LOCAL),),
    ),
    Command("erase", "erasure.erase:erase", Access.CONFIRM),
    Command("login", "login.commands:login", Access.READ),
    Command("logout", "login.commands:logout", Access.WRITE),
    Command("whoami", "security.whoami:whoami", Access.READ),
    Command("health", "clusters.health:health", Access.READ),
    CommandGroup(
        "setup",
        "Install a secured node or `ship` as a systemd service.",
        (
            Command("server", "setup.server:server", Access.LOCAL),
            Command("invite", "setup.invite:invite", Access.LOCAL),
            Command("ship", "setup.ship:ship", Access.LOCAL),
            Command("renew", "setup.renew:renew", Access.LOCAL),
            Command("unit", "setup.unit:unit", Access.LOCAL),
        ),
    ),
    Command("format", "nodes.node:format_", Access.LOCAL),
    Command("serve", "nodes.node:serve", Access.LOCAL),
    CommandGroup(
        "config",
        "Inspect the configuration of a node.",
        (Command("show", "nodes.config:show", Access.LOCAL),),
        ("configs",),
    ),
    CommandGroup(
        "log",
        "Dump and verify segment files on this machine.",
        (
            Command("dump", "nodes.log:dump", Access.LOCAL),
            Command("verify", "nodes.log:verify", Access.LOCAL, ("check",)),
        ),
        ("logs",),
    ),
    Command("completion", "completion:completion", Access.LOCAL),
)


class LazyGroup(TyperGroup):
    """A group that builds each of its commands on first use. By default it is the root group."""

    def __init__(
        self,
        entries: Sequence[Command | CommandGroup] = COMMANDS,
        default: str = "",
        **settings: Any,
    ) -> None:
        super().__init__(**settings)
        self._default = default
        self.commands = _LazyCommands(entries)  # type: ignore[assignment]

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Insert the default subcommand if the arguments name none."""
        is_named = args and args[0] in (*self.commands, *ctx.help_option_names)
        if self._default and not is_named and not ctx.resilient_parsing:
            args = [self._default, *args]
        return super().parse_args(ctx, args)

    def list_commands(self, ctx: Any) -> list[str]:
        """Return the names of the commands without building them."""
        return list(self.commands)

    def get_help(self, ctx: Any) -> str:
        """Return the help of the group."""
        return format_help(self, ctx.command_path)


class _CommandWithHelp(TyperCommand):
    def get_help(self, ctx: Any) -> str:
        return format_help(self, ctx.command_path)


class _CommandWithSeparator(_CommandWithHelp):
    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        if "--" in args:  # The parser removes only the first one.
            args.insert(args.index("--"), "--")
        return super().parse_args(ctx, args)


class _LazyCommands(Mapping[str, Any]):
    """Typer's commands by name and by alias."""

    def __init__(self, entries: Sequence[Command | CommandGroup]) -> None:
        self._entries = {name: entry for entry in entries for name in (entry.name, *entry.aliases)}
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
    hidden = name != entry.name
    if isinstance(entry, CommandGroup):
        return LazyGroup(
            entry.commands,
            entry.default,
            name=name,
            help=entry.help,
            hidden=hidden,
            no_args_is_help=True,
        )
    module, _, function_name = entry.function.partition(":")
    function = getattr(import_module(f"millstream_server.cli.commands.{module}"), function_name)
    single = typer.Typer(add_completion=False)
    kind = _CommandWithSeparator if entry.keeps_separator else _CommandWithHelp
    register = single.command(name, cls=kind, hidden=hidden)
    register(with_common_options(function, entry.access, entry.error_exit_code, entry.timeout_s))
    return typer.main.get_command(single)
