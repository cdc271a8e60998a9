"""Parses the arguments and runs a command. An error becomes one line on stderr and an exit code."""

import sys
from collections.abc import Sequence
from typing import Annotated, Any

import typer

from millstream_server.cli.command_tree import LazyGroup
from millstream_server.cli.invocation.failures import (
    EXIT_FAILED,
    EXIT_INTERRUPTED,
    EXIT_OK,
    EXIT_USAGE,
    CommandError,
    Finished,
    MissingTopicsError,
)
from millstream_server.cli.invocation.output import Output

PROGRAM = "millstream"

app = typer.Typer(
    name=PROGRAM,
    cls=LazyGroup,
    no_args_is_help=True,
    pretty_exceptions_enable=False,
    rich_markup_mode=None,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
)


def _show_version(wanted: bool) -> None:
    if wanted:
        import importlib.metadata

        Output().line(importlib.metadata.version("millstream"))
        raise Finished(EXIT_OK)


@app.callback()
def _root(
    version: Annotated[
        bool,
        typer.Option("--version", callback=_show_version, is_eager=True, help="Show the version."),
    ] = False,
) -> None:
    """Millstream is a Kafka-compatible streaming platform in Python that is also a log store.

    Run `millstream up` to start it on this machine. For the help of a command, run `millstream
    COMMAND --help`.
    """


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line and return its exit code."""
    given = list(sys.argv[1:] if arguments is None else arguments)
    try:
        code: Any = app(given, prog_name=PROGRAM, standalone_mode=False)
        sys.stdout.flush()
    except Finished as finished:
        return finished.exit_code
    except MissingTopicsError as error:
        from millstream_server.cli.commands.logs.arguments import log_topics_advice

        separator = " " if error.message.endswith("?") else "; "
        advice = log_topics_advice([PROGRAM, *given], error.argument)
        _print_error(f"{error.message}{separator}{advice}")
        return error.exit_code
    except CommandError as error:
        _print_error(error.message)
        return error.exit_code
    except KeyboardInterrupt:
        return EXIT_INTERRUPTED
    except BrokenPipeError:
        # Only the final flush can raise this, after the command has succeeded. If the pipe closes
        # while the command is still running, Typer handles the error and exits with 1.
        Output().discard()
        return EXIT_OK
    except Exception as error:  # noqa: BLE001 - typer's parser errors have no public base class
        return _report_usage(error, given)
    return code if isinstance(code, int) else EXIT_OK


def _report_usage(error: Exception, given: Sequence[str]) -> int:
    """Print a parser error or an unexpected error, and return the exit code."""
    if isinstance(error, typer.Abort):
        return EXIT_INTERRUPTED
    describe = getattr(error, "format_message", None)
    if describe is None:
        _print_error(f"unexpected {type(error).__name__}: {error}")
        return EXIT_FAILED
    context = getattr(error, "ctx", None)
    if type(error).__name__ == "NoArgsIsHelpError":
        typer.echo(describe())
        return EXIT_USAGE
    path = PROGRAM if context is None else context.command_path
    message = " ".join(describe().split()).rstrip(".?")
    if type(error).__name__ == "NoSuchOption":
        if path == PROGRAM:
            message += f"; options follow the command, as in `{PROGRAM} topic list -b ADDRESS`"
        elif path.split()[-1] in ("search", "tail", "fields", "patterns", "usage"):
            from millstream_server.cli.commands.logs.arguments import exclusion_advice

            message = exclusion_advice(getattr(error, "option_name", ""), given) or message
    _print_error(f"{message[:1].lower()}{message[1:]}; see `{path} --help`")
    return int(getattr(error, "exit_code", EXIT_FAILED))


def _print_error(message: str) -> None:
    Output().warn(f"{PROGRAM}: {message}")
