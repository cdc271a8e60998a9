"""The options that define destinations: one for each kind, such as ``--slack URL``, and those for
the settings of some kinds, such as ``--recipient``."""

import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import wraps
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream.shared.text_files import decode_text
from millstream_server.alerts.delivery.payloads.kinds import DESTINATION_KINDS, alternatives
from millstream_server.cli.commands.alerts.options import split
from millstream_server.cli.invocation.failures import UsageError

if TYPE_CHECKING:
    from millstream import AlertDestination

_OPTION_BY_KIND = {kind: "--" + kind.replace("_", "-") for kind in DESTINATION_KINDS}
ANY_URL_OPTION = alternatives(_OPTION_BY_KIND.values())


@dataclass(frozen=True)
class _Setting:
    """The option for a field of ``AlertDestination`` that only some kinds have."""

    option: str
    metavar: str
    help: str
    #: Converts the option's value to that of the field.
    parse: Callable[[Any], object] = str
    is_repeated: bool = False


def _body_of(given: str) -> str:
    return read_body(Path(given[1:])) if given.startswith("@") else given


def _headers_of(assignments: Sequence[str]) -> dict[str, str]:
    headers = []
    for assignment in assignments:
        name, _, value = assignment.partition("=")
        if not name or not value or ":" in name:
            # The text may hold a token, so the error does not quote it.
            raise UsageError("write a header as --header NAME=VALUE or --header NAME=@FILE")
        headers.append((name.strip(), _secret_of(value)))
    return distinct_headers(headers)


def _secret_of(given: str) -> str:
    return read_secret(Path(given[1:])) if given.startswith("@") else given.strip()


_SETTINGS = {
    "recipients": _Setting(
        "--recipient",
        "ADDRESSES",
        "The recipients of `--email`, separated by commas.",
        split,
        is_repeated=True,
    ),
    "sender": _Setting("--sender", "ADDRESS", "The sender of `--email`."),
    "body_template": _Setting(
        "--body",
        "TEXT",
        "The body of `--template`, with names such as `summary` in double braces. `@FILE` reads it "
        "from a file.",
        _body_of,
    ),
    "content_type": _Setting(
        "--content-type",
        "TYPE",
        "The media type of `--body`, which decides how values are escaped. The default is "
        "`application/json`.",
    ),
    "headers": _Setting(
        "--header",
        "NAME=VALUE",
        "Add an HTTP header to `--template`. `NAME=@FILE` reads the value from a file.",
        _headers_of,
        is_repeated=True,
    ),
}


@dataclass(frozen=True)
class DestinationOptions:
    """The values of the options that were given."""

    urls_by_kind: Mapping[str, Sequence[str]]
    #: By the name of the field in ``AlertDestination``.
    settings: Mapping[str, Any]

    def destinations(self, name: str) -> list["AlertDestination"]:
        """Return a destination with this name for each URL. Raises UsageError or OSError."""
        from millstream import AlertDestination

        self._check_settings_are_used()
        fields: dict[str, Any] = {
            field: _SETTINGS[field].parse(given) for field, given in self.settings.items()
        }
        destinations = []
        for kind, urls in self.urls_by_kind.items():
            row = DESTINATION_KINDS[kind]
            own_fields = {field: fields[field] for field in row.settings if field in fields}
            for url in map(_secret_of, urls):
                if not url:
                    raise UsageError(
                        f"the {row.option_metavar} of {_OPTION_BY_KIND[kind]} is empty"
                    )
                destinations.append(AlertDestination(name, kind, url, **own_fields))
        return destinations

    def _check_settings_are_used(self) -> None:
        for field in self.settings:
            kinds = [kind for kind, row in DESTINATION_KINDS.items() if field in row.settings]
            if not any(kind in self.urls_by_kind for kind in kinds):
                needed = " or ".join(_OPTION_BY_KIND[kind] for kind in kinds)
                raise UsageError(f"{_SETTINGS[field].option} needs {needed}")


def with_destination_options(command: Callable[..., None]) -> Callable[..., None]:
    """Show typer the options in place of the command's keyword-only parameter ``given``, and pass
    their values to that parameter as ``DestinationOptions``."""

    @wraps(command)
    def run(*arguments: Any, **values: Any) -> None:
        urls_by_kind = {kind: urls for kind in DESTINATION_KINDS if (urls := values.pop(kind))}
        settings = {field: given for field in _SETTINGS if (given := values.pop(field))}
        command(*arguments, given=DestinationOptions(urls_by_kind, settings), **values)

    signature = inspect.signature(command)
    parameters: list[inspect.Parameter] = []
    for parameter in signature.parameters.values():
        parameters.extend(_parameters() if parameter.name == "given" else [parameter])
    run.__signature__ = signature.replace(parameters=parameters)  # type: ignore[attr-defined]
    return run


def _parameters() -> Iterator[inspect.Parameter]:
    for kind, row in DESTINATION_KINDS.items():
        option = typer.Option(
            _OPTION_BY_KIND[kind], metavar=row.option_metavar, help=row.option_help
        )
        yield _parameter(kind, Annotated[list[str] | None, option])
    for field, setting in _SETTINGS.items():
        option = typer.Option(setting.option, metavar=setting.metavar, help=setting.help)
        if setting.is_repeated:
            yield _parameter(field, Annotated[list[str] | None, option])
        else:
            yield _parameter(field, Annotated[str | None, option])


def _parameter(name: str, annotation: object) -> inspect.Parameter:
    return inspect.Parameter(
        name, inspect.Parameter.KEYWORD_ONLY, default=None, annotation=annotation
    )


def with_kinds_in_help(command: Callable[..., None]) -> Callable[..., None]:
    """Replace ``{kinds}`` in a command's help text with the names of all kinds."""
    kinds = alternatives(f"`{kind}`" for kind in DESTINATION_KINDS)
    command.__doc__ = (command.__doc__ or "").replace("{kinds}", kinds)
    return command


def distinct_headers(headers: Sequence[tuple[str, str]]) -> dict[str, str]:
    """Return the value of each header by its name. Raises UsageError for a duplicate."""
    if len({name.lower() for name, _ in headers}) < len(headers):
        raise UsageError("two headers of a destination have the same name")
    return dict(headers)


def read_secret(path: Path) -> str:
    """Return the URL, key or header value in a file. Raises OSError or UsageError."""
    if any(part.lower() in ("http:", "https:", "smtp:", "smtps:") for part in path.parts):
        raise UsageError("a URL was given in place of the file that holds it")
    try:
        return decode_text(path.read_bytes()).strip()
    except ValueError as error:
        raise UsageError(f"{path}: {error}") from None


def read_body(path: Path) -> str:
    """Return the template in a file, without its last line break. Raises OSError or UsageError."""
    try:
        return decode_text(path.read_bytes()).removesuffix("\n")
    except ValueError as error:
        raise UsageError(f"{path}: {error}") from None
