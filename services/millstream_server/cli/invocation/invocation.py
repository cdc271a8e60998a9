"""The options that all commands share, and the clients that commands create from them."""

import inspect
import logging
import os
import shlex
import sys
import traceback
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, fields, replace
from enum import Enum, auto
from functools import cached_property
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream.shared.units import parse_duration_ms
from millstream_server.cli.invocation import credentials, sessions
from millstream_server.cli.invocation.failures import (
    EXIT_FAILED,
    CommandError,
    Finished,
    UsageError,
    exit_code_of,
    sentence_of,
)
from millstream_server.cli.invocation.output import FORMS, Output
from millstream_server.cli.invocation.properties import (
    BOOTSTRAP,
    joined_servers,
    parse_assignments,
    read_properties_file,
    server_admin_file,
    with_implied_tls,
    with_standard_names,
    with_variables,
)
from millstream_server.runtime.text.control_characters import visible_lines

if TYPE_CHECKING:
    from millstream import Admin, AdminConfig, Consumer, ConsumerConfig, MillstreamError, Producer

DEFAULT_BOOTSTRAP = "127.0.0.1:9092"
DEFAULT_TIMEOUT_S = 15.0
_TRACEBACK_VERBOSITY = 2
# Titles of sections in the help.
CONNECTION_SECTION = "Connection options"
GENERAL_SECTION = "General options"


class Access(Enum):
    """How a command uses a cluster. This determines its common options."""

    # The command does not connect to a cluster.
    LOCAL = auto()
    READ = auto()
    WRITE = auto()
    # The command changes the cluster, and may ask for confirmation first.
    CONFIRM = auto()


@dataclass(frozen=True)
class Invocation:
    """One run of a command, with the values of the common options."""

    output: Output
    # Client properties from --config and -X, by their standard names; always has bootstrap.servers.
    properties: Mapping[str, str] = field(
        default_factory=lambda: {BOOTSTRAP: DEFAULT_BOOTSTRAP}, repr=False
    )
    timeout_s: float = DEFAULT_TIMEOUT_S
    assume_yes: bool = False
    # What to do if a question cannot be asked.
    how_to_confirm: str = "pass --yes to confirm"
    dry_run: bool = False
    # The environment variable of each property that has its value from one.
    variables: Mapping[str, str] = field(default_factory=dict)

    @property
    def bootstrap_servers(self) -> str:
        """The addresses of the bootstrap brokers."""
        return self.properties[BOOTSTRAP]

    @cached_property
    def settings(self) -> Mapping[str, str]:
        """The properties, with a password from the terminal if it is missing. Asking only now
        lets a command report invalid arguments first. Raises UsageError."""
        if sessions.skips_expired_session(self.properties, os.environ):
            self.output.warn(
                f"warning: your session for {self.bootstrap_servers} has expired, so it is not "
                "used: run `millstream login`, or `millstream logout` to delete it"
            )
        if "username" not in self.properties or "password" in self.properties:
            return self.properties
        password = credentials.ask_for_password(self.properties["username"])
        return {**self.properties, "password": password}

    def admin(self) -> "Admin":
        """Create an admin client. Use it as a context manager."""
        from millstream import Admin

        return Admin.from_config({**self._request_limits(), **self.settings})

    def producer(self, extra: Mapping[str, Any]) -> "Producer":
        """Create a producer. The settings of -X and --config override ``extra``."""
        from millstream import Producer
        from millstream.shared.tooling.producers import ignore_failures
        from millstream.shared.untraced import untraced

        whole_ms = self._request_limits()["default.api.timeout.ms"]
        limits = {"default.api.timeout.ms": whole_ms, "max.block.ms": whole_ms}
        producer = untraced(Producer.from_config({**limits, **extra, **self.settings}))
        ignore_failures(producer)  # Commands read their receipts, and name the input that failed.
        return producer

    def consumer(self, extra: Mapping[str, Any]) -> "Consumer":
        """Create a consumer. The settings of -X and --config override ``extra``."""
        from millstream import Consumer
        from millstream.shared.untraced import untraced

        return untraced(Consumer.from_config({**self._request_limits(), **extra, **self.settings}))

    def consumer_config(self, extra: Mapping[str, Any]) -> "ConsumerConfig":
        """Return the settings of the consumer that ``consumer`` creates."""
        from millstream import ConsumerConfig

        return ConsumerConfig.resolve({**self._request_limits(), **extra, **self.settings})

    def client_config(self) -> "AdminConfig":
        """Return the settings that every client has."""
        from millstream import AdminConfig

        return AdminConfig.resolve({**self._request_limits(), **self.settings})

    def client_options(self) -> dict[str, Any]:
        """Return ``client_config`` as keyword arguments for functions such as ``search``."""
        config = self.client_config()
        return {setting.name: getattr(config, setting.name) for setting in fields(config)}

    def with_current_session(self) -> "Invocation":
        """Return an invocation that follows a later `millstream login` or `logout`, for commands
        that run for a long time. Once its session expires, it fails instead of being anonymous."""
        settings = dict(self.settings)
        if had_session := sessions.uses_session(settings, os.environ):
            del settings["token.file"]
        current = sessions.with_session(settings, os.environ, even_if_expired=had_session)
        return replace(self, properties=current)

    def explain(self, error: "MillstreamError", suggestion: str = "") -> str:
        """Return ``sentence_of`` an error, with the advice for a session if it was used."""
        if error.code == "UNAUTHENTICATED" and sessions.uses_session(self.properties, os.environ):
            suggestion = "; run `millstream login` to get a new session"
        sentence = sentence_of(error, self.bootstrap_servers, suggestion)
        if error.code == "INVALID_CONFIG":
            return with_variables(sentence, self.variables)
        return sentence

    def without_commits(self) -> "Invocation":
        """Return an invocation whose consumers commit no offsets, even if -X or --config names a
        group."""
        return replace(self, properties={**self.settings, "group.id": "", "group.instance.id": ""})

    def confirm(self, question: str) -> None:
        """Ask the user for confirmation, unless --yes is set. Raises CommandError if the user
        declines or stdin is not a terminal.

        Callers never check for a terminal themselves, so that a script gets the same protection as
        a person.
        """
        if self.assume_yes:
            return
        if sys.stdin is None or not sys.stdin.isatty():
            raise CommandError(f"{question} Cannot ask without a terminal: {self.how_to_confirm}")
        if not typer.confirm(visible_lines(question), err=True):
            raise CommandError("nothing was changed")

    def _request_limits(self) -> dict[str, Any]:
        # A single request may use the whole timeout, because the API timeout also limits retries.
        whole_ms = max(1, round(self.timeout_s * 1000))
        return {"default.api.timeout.ms": whole_ms, "request.timeout.ms": whole_ms}


_GENERAL_FLAGS: dict[str, Any] = {
    "format_": Annotated[
        str,
        typer.Option(
            "--format",
            metavar="FORMAT",
            help="The output format: `table`, `wide` (more columns), `json`, `yaml` or `jsonl`.",
            rich_help_panel=GENERAL_SECTION,
        ),
    ],
    "verbose": Annotated[
        int,
        typer.Option(
            "-v",
            "--verbose",
            count=True,
            help="Print more on stderr. `-vv` adds tracebacks.",
            rich_help_panel=GENERAL_SECTION,
        ),
    ],
    "quiet": Annotated[
        bool,
        typer.Option(
            "-q", "--quiet", help="Print only results and errors.", rich_help_panel=GENERAL_SECTION
        ),
    ],
    "no_color": Annotated[
        bool, typer.Option("--no-color", help="Disable colors.", rich_help_panel=GENERAL_SECTION)
    ],
}
_CONNECTION_FLAGS: dict[str, Any] = {
    "bootstrap_servers": Annotated[
        list[str] | None,
        typer.Option(
            "-b",
            "--bootstrap-servers",
            metavar="HOST:PORT",
            help="The brokers to connect to, separated by commas, or the console's URL. The "
            f"default is `$MILLSTREAM_BOOTSTRAP_SERVERS`, or else `{DEFAULT_BOOTSTRAP}`.",
            rich_help_panel=CONNECTION_SECTION,
        ),
    ],
    "properties": Annotated[
        list[str] | None,
        typer.Option(
            "-X",
            metavar="KEY=VALUE",
            help="Set a client setting, such as `client.id=ops`.",
            rich_help_panel=CONNECTION_SECTION,
        ),
    ],
    "config": Annotated[
        str,
        typer.Option(
            "--config",
            metavar="FILE",
            help="Read client settings from a `.properties` or TOML file. The default is "
            "`$MILLSTREAM_CONFIG`.",
            rich_help_panel=CONNECTION_SECTION,
        ),
    ],
    "token_file": Annotated[
        str,
        typer.Option(
            "--token-file",
            metavar="FILE",
            help="Log in with the token in this file. The default is `$MILLSTREAM_TOKEN_FILE`, or "
            "the token in `$MILLSTREAM_TOKEN`.",
            rich_help_panel=CONNECTION_SECTION,
        ),
    ],
    "login_user": Annotated[
        str,
        typer.Option(
            "--user",
            metavar="NAME",
            help="Log in as this user, and ask for the password unless `$MILLSTREAM_PASSWORD` is "
            "set. The default is `$MILLSTREAM_USERNAME`.",
            rich_help_panel=CONNECTION_SECTION,
        ),
    ],
    "timeout": Annotated[
        str,
        typer.Option(
            "--timeout",
            metavar="DURATION",
            help="How long to wait for the cluster.",
            rich_help_panel=CONNECTION_SECTION,
        ),
    ],
}
_DEFAULTS: dict[str, Any] = {
    "format_": "table",
    "verbose": 0,
    "quiet": False,
    "no_color": False,
    "bootstrap_servers": None,
    "properties": None,
    "config": "",
    "token_file": "",
    "login_user": "",
    "timeout": f"{DEFAULT_TIMEOUT_S:g}s",
    "assume_yes": False,
    "dry_run": False,
}


def with_common_options(
    function: Callable[..., None],
    access: Access,
    error_exit_code: int | None = None,
    timeout_s: float = DEFAULT_TIMEOUT_S,
) -> Callable[..., None]:
    """Wrap the function of a command for typer: add the common options to its signature, and pass
    their values to it as an ``Invocation``. ``error_exit_code`` replaces the usual exit codes of
    errors, and ``timeout_s`` is the default of --timeout."""
    defaults = {**_DEFAULTS, "timeout": f"{timeout_s:g}s"}
    flags = _GENERAL_FLAGS
    if access is not Access.LOCAL:
        flags = {**_change_flags(access), **_CONNECTION_FLAGS, **flags}
    signature = inspect.signature(function, eval_str=True)
    own = list(signature.parameters.values())[1:]
    if "format_" in signature.parameters:  # The command has formats of its own.
        flags = {name: flag for name, flag in flags.items() if name != "format_"}

    def run(*arguments: Any, **values: Any) -> None:
        # Remove only the options added here: commands that run nodes have their own --config.
        common = {**defaults, **{name: values.pop(name) for name in flags if name in values}}
        try:
            _guarded(function, common, values)
        except CommandError as error:
            error.exit_code = error_exit_code or error.exit_code
            raise

    added = [
        inspect.Parameter(
            name, inspect.Parameter.KEYWORD_ONLY, default=defaults[name], annotation=flag
        )
        for name, flag in flags.items()
    ]
    keyword_only = [each.replace(kind=inspect.Parameter.KEYWORD_ONLY) for each in own]
    run.__signature__ = inspect.Signature([*keyword_only, *added])  # type: ignore[attr-defined]
    run.__name__ = function.__name__
    run.__doc__ = function.__doc__
    run.__annotations__ = {}
    return run


def _change_flags(access: Access) -> dict[str, Any]:
    """Return --dry-run and --yes. Every command that connects to a cluster accepts both, so that a
    script can pass them to any command. The help lists them only where they have an effect."""
    dry_run = typer.Option(
        "--dry-run",
        help="Show what would happen, and change nothing.",
        hidden=access is Access.READ,
    )
    assume_yes = typer.Option(
        "-y", "--yes", help="Do not ask for confirmation.", hidden=access is not Access.CONFIRM
    )
    return {"dry_run": Annotated[bool, dry_run], "assume_yes": Annotated[bool, assume_yes]}


def _guarded(
    function: Callable[..., None], common: Mapping[str, Any], values: Mapping[str, Any]
) -> None:
    """Run the function, and convert every error to a one-line message and an exit code."""
    invocation = Invocation(Output())
    try:
        invocation = build_invocation(common, os.environ)
        _set_up_sdk_log(invocation.output)
        function(invocation, **values)
    except Finished, KeyboardInterrupt, BrokenPipeError, typer.Exit:
        raise
    except Exception as error:
        if common["verbose"] >= _TRACEBACK_VERBOSITY:
            invocation.output.warn(traceback.format_exc().rstrip())
        if isinstance(error, CommandError):
            raise
        # Imported here, because a successful command may not need the SDK at all.
        from millstream import MillstreamError

        if isinstance(error, MillstreamError):
            sentence = invocation.explain(error, suggestion_for(invocation, error))
            raise CommandError(sentence, exit_code_of(error)) from error
        if isinstance(error, OSError) and error.strerror:
            where = f"{error.filename}: " if error.filename else ""
            raise CommandError(f"{where}{error.strerror}") from error
        raise CommandError(
            f"unexpected {type(error).__name__}: {error}; run again with -v -v for the traceback",
            EXIT_FAILED,
        ) from error


def suggestion_for(invocation: Invocation, error: "MillstreamError") -> str:
    """Return "; did you mean ...?" if the error is about an unknown topic that resembles one of the
    cluster's topics, advice if an unknown group is a queue, and otherwise an empty string."""
    from millstream import MillstreamError
    from millstream_server.cli.invocation.suggestions import suggest_topic

    if error.code == "UNKNOWN_GROUP":
        return _suggest_queue(invocation, error.message)
    if error.code != "UNKNOWN_TOPIC" or "topic" not in error.details:
        return ""
    try:
        with invocation.admin() as admin:
            known = [topic.name for topic in admin.list_topics()]
    except MillstreamError:  # The original error is still reported.
        return ""
    return suggest_topic(error.details["topic"], known)


def _suggest_queue(invocation: Invocation, message: str) -> str:
    from millstream import MillstreamError

    try:
        with invocation.admin() as admin:
            known = [queue.group_id for queue in admin.list_queues().queues]
    except MillstreamError:  # The original error is still reported.
        return ""
    for name in known:
        if f"group {name!r}" in message:
            return f"; it is a queue, so use `millstream queue describe {shlex.quote(name)}`"
    return ""


class _LogHandler(logging.Handler):
    """Prints the log messages of the SDK and other libraries, which may quote a node."""

    def emit(self, record: logging.LogRecord) -> None:
        try:
            Output().warn(self.format(record))
        except Exception:  # noqa: BLE001 - a handler must not fail the code that logs
            self.handleError(record)


def _set_up_sdk_log(output: Output) -> None:
    """Hide the SDK's log unless -v is set, because commands report their own errors.

    Two kinds of warnings stay visible: that a node is unreachable, because the command may retry
    for a while, and that records are skipped or read again.
    """
    verbosity = output.verbosity
    levels = (logging.ERROR, logging.INFO, logging.DEBUG)
    logger = logging.getLogger("millstream")
    logger.setLevel(levels[min(verbosity, len(levels) - 1)])
    if not output.quiet:
        for name in ("millstream.reach", "millstream.offsets"):
            logging.getLogger(name).setLevel(min(logger.level, logging.WARNING))
    logging.lastResort = _LogHandler(logging.WARNING)
    if verbosity and not logger.handlers:
        logger.addHandler(_LogHandler())


def build_invocation(common: Mapping[str, Any], environment: Mapping[str, str]) -> Invocation:
    """Validate the values of the common options and return an Invocation. Raises UsageError."""
    form = common["format_"]
    if form not in FORMS:
        raise UsageError(f"--format {form} is unknown: use one of {', '.join(FORMS)}")
    properties = properties_of(common, environment)
    try:
        timeout_ms = parse_duration_ms(_with_unit(common["timeout"]))
    except ValueError as error:
        raise UsageError(f"--timeout: {error}") from None
    output = Output(
        form=form,
        color=not common["no_color"] and not environment.get("NO_COLOR"),
        quiet=common["quiet"],
        verbosity=common["verbose"],
    )
    return Invocation(
        output=output,
        properties=properties,
        timeout_s=timeout_ms / 1000,
        assume_yes=common["assume_yes"],
        dry_run=common["dry_run"],
        variables=_variables_behind(properties, environment),
    )


def properties_of(common: Mapping[str, Any], environment: Mapping[str, str]) -> dict[str, str]:
    """Merge the client settings. -b, --token-file and --user override -X, which overrides the
    file of --config, which overrides the environment. Credentials in the environment override
    those in the file of MILLSTREAM_CONFIG, which may be an administrator's. Without any
    credentials, the session of `millstream login` applies. Raises UsageError."""
    properties: dict[str, str] = {
        BOOTSTRAP: environment.get("MILLSTREAM_BOOTSTRAP_SERVERS") or DEFAULT_BOOTSTRAP
    }
    assigned = parse_assignments(common.get("properties") or (), "-X")
    path = environment.get("MILLSTREAM_CONFIG")
    named_by = "MILLSTREAM_CONFIG" if path else ""
    if not path and not _names_cluster(common, assigned, environment):
        path = server_admin_file()
    if path and not common.get("config"):
        properties = credentials.override(properties, read_properties_file(path, named_by))
    properties = credentials.override(properties, credentials.from_environment(environment))
    if path := common.get("config"):
        properties = credentials.override(properties, read_properties_file(path, "--config"))
    properties = credentials.override(properties, assigned)
    flags = {"token.file": common.get("token_file"), "username": common.get("login_user")}
    properties = credentials.override(
        properties, {key: value for key, value in flags.items() if value}
    )
    if servers := common.get("bootstrap_servers"):
        properties[BOOTSTRAP] = joined_servers(servers, {})
    else:
        variables = _variables_behind(properties, environment)
        properties[BOOTSTRAP] = joined_servers([properties[BOOTSTRAP]], variables)
    return sessions.with_session(with_implied_tls(properties), environment)


def _variables_behind(
    properties: Mapping[str, str], environment: Mapping[str, str]
) -> dict[str, str]:
    """Return the variable of each property whose value is that of the variable."""
    settings = {"MILLSTREAM_BOOTSTRAP_SERVERS": BOOTSTRAP, **credentials.VARIABLES}
    return {
        name: variable
        for variable, name in settings.items()
        if name in properties and properties[name] == environment.get(variable)
    }


def _names_cluster(
    common: Mapping[str, Any], assigned: Mapping[str, str], environment: Mapping[str, str]
) -> bool:
    """Return True if the user chose an address, which must not receive a server's admin token."""
    return bool(
        common.get("bootstrap_servers")
        or environment.get("MILLSTREAM_BOOTSTRAP_SERVERS")
        or BOOTSTRAP in with_standard_names(assigned)
    )


def _with_unit(text: str) -> str:
    return f"{text}s" if text.replace(".", "", 1).isdigit() else text
