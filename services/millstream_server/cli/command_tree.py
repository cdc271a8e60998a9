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
from millstream_server.cli.invocation.invocation import Access, with_common_options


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


@dataclass(frozen=True)
class Group:
    """A command that has subcommands."""

    name: str
    help: str
    commands: Sequence["Command | Group"]
    aliases: Sequence[str] = ()
    # The subcommand that runs if the arguments name none.
    default: str = ""


# In the order of the help.
COMMANDS: Sequence[Command | Group] = (
    Command("up", "up:up", Access.LOCAL),
    Command("search", "search:search", Access.READ, error_exit_code=EXIT_ERROR),
    Command("tail", "tail:tail", Access.READ, error_exit_code=EXIT_ERROR),
    Command("fields", "fields:fields", Access.READ, error_exit_code=EXIT_ERROR),
    Command("patterns", "patterns:patterns", Access.READ, error_exit_code=EXIT_ERROR),
    Group(
        "alert",
        "Create, test and mute alerts on log lines.",
        (
            Command("list", "alert:list_alerts", Access.READ, ("ls",)),
            Command("create", "alert:create", Access.WRITE),
            Command("describe", "alert:describe", Access.READ, ("show",)),
            Command("test", "alert:backtest", Access.READ),
            Command("history", "alert:history", Access.READ),
            Command("mute", "alert:mute", Access.WRITE),
            Command("unmute", "alert:unmute", Access.WRITE),
            Command("delete", "alert:delete", Access.CONFIRM, ("rm",)),
            Command("apply", "alert_file:apply", Access.WRITE),
            Command("export", "alert_file:export", Access.READ),
            Command("adopt", "alert:adopt", Access.WRITE),
            Group(
                "destination",
                "Create, test and delete the receivers of notifications.",
                (
                    Command("list", "alert_destination:list_destinations", Access.READ, ("ls",)),
                    Command("create", "alert_destination:create", Access.WRITE, ("add",)),
                    Command("test", "alert_destination:send_test", Access.WRITE),
                    Command("delete", "alert_destination:delete", Access.CONFIRM, ("rm",)),
                ),
                ("destinations",),
            ),
        ),
        ("alerts",),
    ),
    Command("ship", "ship:ship", Access.WRITE, keeps_separator=True),
    Command("produce", "produce:produce", Access.WRITE, ("pub",)),
    Command("consume", "consume:consume", Access.WRITE, ("sub",)),
    Group(
        "topic",
        "List, create, configure and delete topics.",
        (
            Command("list", "topic:list_topics", Access.READ, ("ls",)),
            Command("create", "topic:create", Access.WRITE),
            Command("describe", "topic:describe", Access.READ, ("show",)),
            Command("delete", "topic:delete", Access.CONFIRM, ("rm",)),
            Command("add-partitions", "topic:add_partitions", Access.WRITE),
            Command("trim", "trim:trim", Access.CONFIRM, ("delete-records",)),
            Command("resume-archiving", "archiving:resume", Access.CONFIRM),
            Command(
                "describe-config",
                "topic_config:describe_config",
                Access.READ,
                ("describe-configs",),
            ),
            Command(
                "alter-config", "topic_config:alter_config", Access.CONFIRM, ("alter-configs",)
            ),
        ),
        ("topics",),
    ),
    Group(
        "group",
        "Inspect consumer groups, and reset or delete their offsets.",
        (
            Command("list", "group:list_groups", Access.READ, ("ls",)),
            Command("describe", "group:describe", Access.READ, ("show",)),
            Command("reset", "reset:reset", Access.WRITE, ("reset-offsets", "seek")),
            Command("delete", "group:delete", Access.CONFIRM, ("rm",)),
            Command("offset-delete", "group:offset_delete", Access.CONFIRM, ("delete-offsets",)),
        ),
        ("groups",),
    ),
    Group(
        "transaction",
        "List, describe and abort transactions.",
        (
            Command("list", "transaction:list_transactions", Access.READ, ("ls",)),
            Command("describe", "transaction:describe", Access.READ, ("show",)),
            Command("abort", "transaction:abort", Access.CONFIRM),
        ),
        ("transactions", "txn"),
    ),
    Group(
        "partition",
        "Elect partition leaders and reassign replicas.",
        (
            Command("elect", "partition:elect", Access.CONFIRM, ("elect-leaders",)),
            Command("reassign", "partition:reassign", Access.WRITE),
            Command(
                "reassignments", "partition:reassignments", Access.READ, ("list-reassignments",)
            ),
        ),
        ("partitions",),
    ),
    Group(
        "broker",
        "Inspect, drain and decommission brokers.",
        (
            Command("list", "broker:list_brokers", Access.READ, ("ls",)),
            Command("describe", "broker:describe", Access.READ, ("show",)),
            Command("drain", "broker:drain", Access.CONFIRM),
            Command("decommission", "broker:decommission", Access.CONFIRM),
        ),
        ("brokers",),
    ),
    Group(
        "node",
        "Unregister a broker or a coordinator.",
        (Command("unregister", "registration:unregister", Access.CONFIRM),),
        ("nodes",),
    ),
    Group(
        "cluster",
        "Describe the cluster, list its problems, and replicate its topics.",
        (
            Command("describe", "cluster:describe", Access.READ, ("info", "show")),
            Command("apply", "apply:apply", Access.CONFIRM),
            Command("health", "cluster:health", Access.READ),
            Command("replicate", "replicate:replicate", Access.WRITE),
            Command("confirm-retention", "retention:confirm", Access.CONFIRM),
        ),
        ("clusters",),
    ),
    Group(
        "metadata",
        "Inspect and change the metadata nodes.",
        (
            Group(
                "quorum",
                "Inspect the Raft quorum of the metadata nodes, and change its voters.",
                (
                    Command("describe", "quorum:describe", Access.READ, ("show",)),
                    Command("add", "quorum:add", Access.WRITE),
                    Command("remove", "quorum:remove", Access.CONFIRM),
                    Command("replace", "quorum:replace", Access.CONFIRM),
                    Command("move", "quorum:move", Access.WRITE),
                ),
            ),
        ),
    ),
    Command("restore", "restore:restore", Access.WRITE),
    Group(
        "backup",
        "Back up the cluster, and check its backups.\n\n"
        "`millstream backup URL` is short for `millstream backup create URL`.",
        (
            Command("create", "backup:create", Access.WRITE),
            Command("status", "backup_status:status", Access.READ),
            Command("verify", "backup:verify", Access.LOCAL),
        ),
        default="create",
    ),
    Group(
        "user",
        "Create and delete users, and change their passwords.",
        (
            Command("list", "user:list_users", Access.READ, ("ls",)),
            Command("create", "user:create", Access.WRITE),
            Command("passwd", "user:passwd", Access.WRITE),
            Command("delete", "user:delete", Access.CONFIRM, ("rm",)),
        ),
        ("users",),
    ),
    Group(
        "token",
        "Create, list and revoke API tokens.",
        (
            Command("list", "token:list_tokens", Access.READ, ("ls",)),
            Command("create", "token:create", Access.WRITE),
            Command("revoke", "token:revoke", Access.CONFIRM, ("delete", "rm")),
        ),
        ("tokens",),
    ),
    Group(
        "acl",
        "Allow and deny operations, and explain access decisions.",
        (
            Command("list", "acl:list_acls", Access.READ, ("ls",)),
            Command("allow", "acl:allow", Access.WRITE),
            Command("deny", "acl:deny", Access.WRITE),
            Command("delete", "acl:delete", Access.CONFIRM, ("rm",)),
            Command("check", "acl:check", Access.READ, error_exit_code=EXIT_ERROR),
        ),
        ("acls",),
    ),
    Group(
        "quota",
        "Limit the traffic of users and clients.",
        (
            Command("list", "quota:list_quotas", Access.READ, ("ls",)),
            Command("set", "quota:set_", Access.WRITE),
            Command("unset", "quota:unset", Access.WRITE),
        ),
        ("quotas",),
    ),
    Group(
        "tls",
        "Create certificates for development.",
        (Command("init", "tls:init", Access.LOCAL),),
    ),
    Command("erase", "erase:erase", Access.CONFIRM),
    Command("whoami", "whoami:whoami", Access.READ),
    Command("health", "health:health", Access.READ),
    Command("format", "node:format_", Access.LOCAL),
    Command("serve", "node:serve", Access.LOCAL),
    Group(
        "config",
        "Inspect the configuration of a node.",
        (Command("show", "config:show", Access.LOCAL),),
        ("configs",),
    ),
    Group(
        "log",
        "Dump and verify segment files on this machine.",
        (
            Command("dump", "log:dump", Access.LOCAL),
            Command("verify", "log:verify", Access.LOCAL, ("check",)),
        ),
        ("logs",),
    ),
    Command("completion", "completion:completion", Access.LOCAL),
)


class LazyGroup(TyperGroup):
    """A group that builds each of its commands on first use. By default it is the root group."""

    def __init__(
        self, entries: Sequence[Command | Group] = COMMANDS, default: str = "", **settings: Any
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

    def __init__(self, entries: Sequence[Command | Group]) -> None:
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


def _build(entry: Command | Group, name: str) -> Any:
    hidden = name != entry.name
    if isinstance(entry, Group):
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
    register(with_common_options(function, entry.access, entry.error_exit_code))
    return typer.main.get_command(single)
