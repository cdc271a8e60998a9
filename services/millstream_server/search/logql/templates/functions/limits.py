"""Bounds the work and the output of templates.

A short template can ask for any amount of work, as in ``{{ repeat 1000000000 __line__ }}``. All
templates of a pipeline therefore share one ``Budget`` for each line.
"""

from collections.abc import Iterable

#: The characters that the templates may write for one line, and that one function may return.
OUTPUT_MAX = 1 << 21
#: Work is measured in the characters that functions receive and return.
WORK_MAX = 1 << 22
#: The work for an action, a function call, an iteration or a match of a regular expression.
STEP_COST = 200


class TemplateError(Exception):
    """A template has failed for one line, which gets the label ``__error__``."""


class Budget:
    """The work and the output that remain for one line. Exceeding them raises TemplateError."""

    __slots__ = ("_output", "_work")

    def __init__(self) -> None:
        self._work = WORK_MAX
        self._output = OUTPUT_MAX

    def step(self, characters: int = 0) -> None:
        """Account for a step that processes some characters."""
        self._work -= STEP_COST + characters
        if self._work < 0:
            raise TemplateError("the templates need too many steps for this line")

    def write(self, characters: int) -> None:
        """Account for output."""
        self._output -= characters
        if self._output < 0:
            raise _too_long()


def check_length(characters: int) -> None:
    """Raise TemplateError if a function must not build a text of this length."""
    if characters > OUTPUT_MAX:
        raise _too_long()


def joined(pieces: Iterable[str]) -> str:
    """Join texts. Raises TemplateError as soon as they are too long."""
    kept = []
    characters = 0
    for piece in pieces:
        characters += len(piece)
        check_length(characters)
        kept.append(piece)
    return "".join(kept)


def _too_long() -> TemplateError:
    return TemplateError(f"the result has more than {OUTPUT_MAX:,} characters")
