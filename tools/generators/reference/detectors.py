"""The page of detectors, from their table of names and places."""

from millstream_server.logs.masking.detectors import DETECTORS
from millstream_server.logs.masking.table import COMMANDS, NAMES, NOTATIONS, PLACES, SecretNames
from tools.generators.reference.markdown import NOTE, table


def _code(words: str) -> str:
    return ", ".join(f"`{word}`" for word in words.split())


def _names(row: SecretNames) -> str:
    parts = (
        _code(row.endings),
        "only as a separate word" if row.is_word else "",
        row.suffixes and f"also followed by {_code(row.suffixes)}",
        row.unless_after and f"not after {_code(row.unless_after)}",
    )
    return "; ".join(filter(None, parts))


def page() -> str:
    detectors = ((f"`{name}`", each.description) for name, each in DETECTORS.items())
    names = ((f"`{row.detector}`", _names(row), row.description) for row in NAMES)
    notations = ((title, f"`{example}`") for title, example in NOTATIONS.items())
    places = [
        *(("`password`", f"`{command.example}`") for command in COMMANDS),
        *((f"`{place.detector}`", f"`{place.example}`") for place in PLACES),
    ]
    return f"""\
# Detectors

{NOTE}

A [mask](../logs/policies.md) uses these detectors. In the examples, it replaces the text between « and ».

{table(("detector", "finds"), detectors)}
## Names

A name matches by its end, in any letter case. `_` also stands for a hyphen, a dot, a space or nothing, so `api_key` covers `X-Api-Key` and `stripeApiKey`.
Values such as `null` and `true` stay, and so do states such as `api_key=missing` and sentences such as `failed to reset password: connection refused`.

{table(("detector", "names", "masks"), names)}
## Notations

A value in quotes or brackets that close is masked whole. Any other value ends with the syntax around it, and at the latest with its line.
The variables in a traceback of Loguru or Rich are masked too, if the traceback is one record.

{table(("notation", "example"), notations)}
## Secrets without a name

{table(("detector", "example"), places)}"""
