"""Shows how a change of a parser affects policies."""

from collections.abc import Sequence
from typing import TYPE_CHECKING

from millstream.shared.wording import counted
from millstream_server.cli.invocation.output import Output
from millstream_server.runtime.text.code_spans import as_code

if TYPE_CHECKING:
    from millstream import PolicyEffect


def warn_about_policies(output: Output, effects: Sequence["PolicyEffect"]) -> None:
    """Print a warning for each policy."""
    for effect in effects:
        output.warn(f"the policy {as_code(effect.policy)} {_description(effect)}")


def _description(effect: "PolicyEffect") -> str:
    if not effect.tested_lines:
        return "may match other lines after this change; there are no readable lines to try"
    if not (effect.added_lines or effect.removed_lines):
        return "reads a field of this parser, and may no longer remove the same lines"
    changes = [
        f"would {verb} on {line_count:,}"
        for verb, line_count in (
            ("newly act", effect.added_lines),
            ("no longer act", effect.removed_lines),
        )
        if line_count
    ]
    return f"{' and '.join(changes)} of the newest {counted(effect.tested_lines, 'line')}"
