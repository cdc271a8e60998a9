"""Shortens the texts of a trace's rows. No I/O."""

from collections.abc import Mapping

import msgspec

from millstream.shared.wording import shortened

NAME_LENGTH_MAX = 100
TEXT_LENGTH_MAX = 300


def first_line(text: str) -> str:
    """Return the first line that is not empty."""
    return shortened(
        text.lstrip()[: TEXT_LENGTH_MAX + 1].partition("\n")[0].rstrip(), TEXT_LENGTH_MAX
    )


def one_line(text: str) -> str:
    """Join the lines of a text, such as those of an indented SQL statement."""
    return shortened(" ".join(text[: 4 * TEXT_LENGTH_MAX].split()), TEXT_LENGTH_MAX)


def pairs_of(fields: Mapping[str, msgspec.Raw]) -> str:
    """Return the members of a JSON object as ``name=value``."""
    pairs = (f"{name}={bytes(value).decode(errors='replace')}" for name, value in fields.items())
    return one_line(" ".join(pairs))
