"""The options that define a policy."""

import re
from typing import TYPE_CHECKING, Annotated, Any

import typer

from millstream_server.cli.commands.alerts.options import split
from millstream_server.cli.commands.logs.arguments import topics_of
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.names import complete_detector, complete_policy

if TYPE_CHECKING:
    from millstream import Policy

NO_ACTION = "choose an action: --mask, --field or --regex to mask values, or --drop or --sample"
_PERCENTAGE = re.compile(r"([0-9]*\.?[0-9]+) ?%")
_NO_MASK = {"mask": (), "mask_fields": (), "mask_regexes": (), "hash": False, "pass_binary": False}

Name = Annotated[
    str,
    typer.Argument(metavar="NAME", help="The name of the policy.", autocompletion=complete_policy),
]
Where = Annotated[
    str | None,
    typer.Option(
        "--where", metavar="QUERY", help="Apply only to these lines, such as `path=/healthz`."
    ),
]
Mask = Annotated[
    list[str] | None,
    typer.Option(
        "--mask",
        metavar="DETECTORS",
        help="Mask the values that these detectors find, such as `email,card-number`. "
        "`millstream policy detectors` lists them.",
        autocompletion=complete_detector,
    ),
]
Fields = Annotated[
    list[str] | None,
    typer.Option(
        "--field",
        metavar="FIELDS",
        help="Mask the values of these fields at any depth, such as `session,ssn`.",
    ),
]
Regexes = Annotated[
    list[str] | None,
    typer.Option(
        "--regex",
        metavar="REGEX",
        help="Mask the matches of an RE2 expression, or only its groups if it has any.",
    ),
]
Hash = Annotated[
    bool | None,
    typer.Option(
        "--hash/--no-hash",
        help="Add a keyed hash to each replacement, so that equal values can still be found. "
        "`--no-hash` turns this off.",
    ),
]
PassBinary = Annotated[
    bool | None,
    typer.Option(
        "--pass-binary/--reject-binary",
        help="If the mask matches binary data that it cannot change, such as Avro without a "
        "registered schema or a number with one, store that part unmasked."
        " By default, and with `--reject-binary`, the "
        "record is rejected.",
    ),
]
Drop = Annotated[bool, typer.Option("--drop", help="Drop the lines.")]
Sample = Annotated[
    str | None,
    typer.Option(
        "--sample",
        metavar="PERCENT",
        help="Keep only this share of the lines, such as `10%`. A trace is kept or dropped whole.",
    ),
]


def selection_of(topics: str | None, where: Where) -> dict[str, Any]:
    """Return the attributes of ``Policy`` that select lines, if they are set. Raises UsageError."""
    selection = {"topics": None if topics is None else topics_of(topics), "where": where}
    return _without_unset(selection)


def action_of(
    mask: Mask,
    fields: Fields,
    regexes: Regexes,
    hashes: Hash,
    pass_binary: PassBinary,
    drop: Drop,
    sample: Sample,
) -> dict[str, Any]:
    """Return the attributes of ``Policy`` that set an action and unset the other actions, or none
    if no option names an action. Raises UsageError."""
    masking = _without_unset(
        {
            "mask": split(mask) if mask else None,
            "mask_fields": split(fields) if fields else None,
            "mask_regexes": list(filter(None, regexes)) if regexes else None,
            "hash": hashes,
            "pass_binary": pass_binary,
        }
    )
    if bool(masking) + drop + (sample is not None) > 1:
        raise UsageError("a policy either masks, drops or samples: create one for each action")
    if masking:
        return {**masking, "drop": False, "sample": None}
    if drop:
        return {**_NO_MASK, "drop": True, "sample": None}
    if sample is not None:
        return {**_NO_MASK, "drop": False, "sample": kept_share_of(sample, "--sample")}
    return {}


def check_has_action(policy: "Policy") -> None:
    """Raise UsageError if the options have left a policy without an action."""
    if not policy.masks and not policy.drop and policy.sample is None:
        raise UsageError(NO_ACTION)


def kept_share_of(percentage: str, source: str) -> float:
    """Parse a text such as ``10%``. The sign is required, because ``0.5`` could mean a half or half
    a percent. Raises UsageError."""
    match = _PERCENTAGE.fullmatch(percentage)
    # A division by 100 would not always give the float that the share's own digits give.
    share = float(f"{match[1]}e-2") if match else 0
    if not 0 < share < 1:
        raise UsageError(
            f"{source} must be a percentage of lines to keep, above 0% and below 100%, such as 10%"
        )
    return share


def _without_unset(values: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in values.items() if value is not None}
