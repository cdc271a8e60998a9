"""The arguments and options that the commands of ``millstream schema`` share."""

from typing import TYPE_CHECKING, Annotated

import typer

from millstream import InvalidRequestError
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.names import complete_subject

if TYPE_CHECKING:
    from millstream.shared.schema_choices import Choices

SUBJECT_HELP = "A subject, or a topic: `orders` means `orders-value` unless it is itself a subject."
SOURCE_HELP = f"{SUBJECT_HELP} `MODULE:NAME` is a typed topic of a Python program."

Subject = Annotated[
    str, typer.Argument(metavar="SUBJECT", help=SUBJECT_HELP, autocompletion=complete_subject)
]
Target = Annotated[
    str,
    typer.Argument(
        metavar="SUBJECT",
        help=f"{SUBJECT_HELP} Without a file, a typed topic of a Python program, as `MODULE:NAME`.",
        autocompletion=complete_subject,
    ),
]
File = Annotated[
    str | None, typer.Argument(metavar="FILE", help="The schema's file, or `-` for stdin.")
]
Key = Annotated[
    bool, typer.Option("--key", help="Use the subject of the topic's keys, such as `orders-key`.")
]
Exact = Annotated[
    bool,
    typer.Option("--exact", help="Add no `-value` to the name, even if it is not a subject yet."),
]
Type = Annotated[
    str,
    typer.Option(
        "--type",
        metavar="TYPE",
        help="`avro`, `protobuf` or `json`. By default, the file's extension or content decides.",
    ),
]
References = Annotated[
    list[str] | None,
    typer.Option(
        "-r",
        "--reference",
        metavar="NAME=SUBJECT[:N]",
        help="Resolve a type name, an import or a `$ref` with version N of a subject. The default "
        "is its latest version.",
    ),
]
Normalize = Annotated[
    bool,
    typer.Option("--normalize", help="Ignore the order of properties, options and imports."),
]


def level_of(text: str | None) -> str | None:
    """Return the standard name of a compatibility level. Raises UsageError."""
    from millstream.shared.schema_choices import LEVELS

    return _choice(LEVELS, text)


def mode_of(text: str | None) -> str | None:
    """Return the standard name of a mode. Raises UsageError."""
    from millstream.shared.schema_choices import MODES

    return _choice(MODES, text)


def _choice(choices: "Choices", text: str | None) -> str | None:
    try:
        return None if text is None else choices.name_of(choices.number_of(text))
    except InvalidRequestError as error:
        raise UsageError(error.message) from None
