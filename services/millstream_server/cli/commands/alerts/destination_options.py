"""The options that pass the URL of a destination, such as ``--slack URL``: one for each kind."""

import inspect
from collections.abc import Callable, Mapping, Sequence
from functools import wraps
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream_server.alerts.delivery.payloads.kinds import DESTINATION_KINDS, alternatives
from millstream_server.cli.invocation.failures import UsageError

if TYPE_CHECKING:
    from millstream import AlertDestination

#: The values of the options, by the name of their kind.
UrlsByKind = Mapping[str, Sequence[str]]

_OPTION_BY_KIND = {kind: "--" + kind.replace("_", "-") for kind in DESTINATION_KINDS}
ANY_URL_OPTION = alternatives(_OPTION_BY_KIND.values())


def with_url_options(command: Callable[..., None]) -> Callable[..., None]:
    """Show typer an option for each kind in place of the command's keyword-only parameter ``urls``,
    and pass their values to that parameter as ``UrlsByKind``."""

    @wraps(command)
    def run(*arguments: Any, **values: Any) -> None:
        urls = {kind: values.pop(kind) or () for kind in DESTINATION_KINDS}
        command(*arguments, urls=urls, **values)

    signature = inspect.signature(command)
    parameters: list[inspect.Parameter] = []
    for parameter in signature.parameters.values():
        if parameter.name == "urls":
            parameters.extend(map(_url_parameter, DESTINATION_KINDS))
        else:
            parameters.append(parameter)
    run.__signature__ = signature.replace(parameters=parameters)  # type: ignore[attr-defined]
    return run


def _url_parameter(kind: str) -> inspect.Parameter:
    help_text = DESTINATION_KINDS[kind].option_help
    option = typer.Option(_OPTION_BY_KIND[kind], metavar="URL", help=help_text)
    return inspect.Parameter(
        kind,
        inspect.Parameter.KEYWORD_ONLY,
        default=None,
        annotation=Annotated[list[str] | None, option],
    )


def with_kinds_in_help(command: Callable[..., None]) -> Callable[..., None]:
    """Replace ``{kinds}`` in a command's help text with the names of all kinds."""
    kinds = alternatives(f"`{kind}`" for kind in DESTINATION_KINDS)
    command.__doc__ = (command.__doc__ or "").replace("{kinds}", kinds)
    return command


def destinations_of(name: str, urls: UrlsByKind) -> list["AlertDestination"]:
    """Return a destination with this name for each URL. Raises UsageError."""
    from millstream import AlertDestination

    destinations = []
    for kind, values in urls.items():
        for given in values:
            url = read_secret(Path(given[1:])) if given.startswith("@") else given.strip()
            if not url:
                raise UsageError(f"the URL of {_OPTION_BY_KIND[kind]} is empty")
            destinations.append(AlertDestination(name, kind, url))
    return destinations


def distinct_headers(headers: Sequence[tuple[str, str]]) -> dict[str, str]:
    """Return the value of each header by its name. Raises UsageError for a duplicate."""
    if len({name.lower() for name, _ in headers}) < len(headers):
        raise UsageError("two headers of a destination have the same name")
    return dict(headers)


def read_secret(path: Path) -> str:
    """Return the URL, key or header value in a file. Raises OSError or UsageError."""
    if any(part.lower() in ("http:", "https:", "smtp:", "smtps:") for part in path.parts):
        raise UsageError("a URL was given in place of the file that holds it")
    return path.read_text("utf-8-sig", "replace").strip()


def read_body(path: Path) -> str:
    """Return the template in a file, without its last line break. Raises OSError or UsageError."""
    try:
        return path.read_text("utf-8-sig").removesuffix("\n")
    except UnicodeDecodeError:
        raise UsageError(f"{path} is not UTF-8 text") from None
