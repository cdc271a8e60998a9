"""Prints policies, and their effects on lines."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import zip_longest
from typing import TYPE_CHECKING

from millstream.shared.wording import counted, format_size
from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.logs.rendering.local_time import describe_time
from millstream_server.cli.commands.logs.rendering.terminal_text import clipped, width_of
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Output, Table
from millstream_server.cli.invocation.wrapping import terminal_width, wrapped_for
from millstream_server.runtime.text.code_spans import as_code
from millstream_server.runtime.text.control_characters import visible
from millstream_server.runtime.text.masked_values import masked_values

if TYPE_CHECKING:
    from millstream import Admin, Policy, PolicyChanges, PolicyExample, PolicyInfo, PolicyTrial

_COLUMNS = (
    Column("name", "name", wraps=False),
    *(Column(key, key) for key in ("topics", "where", "action")),
    *(Column(key, key, right=True, wraps=False) for key in ("lines", "size")),
    Column("updated", "updated", wide=True),
)
# A narrower terminal omits the size, to leave space for conditions and actions.
_ALL_COLUMNS_WIDTH = 100
_DETECTOR_COLUMNS = (Column("detector", "name"), Column("finds", "description"))


def note_changes(invocation: Invocation, changes: "PolicyChanges") -> None:
    """Print the outcome for each policy, and the warnings, on stderr."""
    for name, action in changes.actions.items():
        if invocation.dry_run and action != "unchanged":
            invocation.output.note(f"would {action.removesuffix('d')} policy {name}")
        else:
            invocation.output.note(f"policy {name} {action}")
    warn(invocation.output, changes.warnings)


def warn(output: Output, warnings: Iterable[str]) -> None:
    """Print each different warning on stderr."""
    for warning in dict.fromkeys(warnings):
        output.warn(wrapped_for(output.stderr, visible(f"warning: {warning}")))


def warn_about_stored_risks(output: Output, admin: "Admin", names: Collection[str]) -> None:
    """Print the skipped topics and the other risks of policies that were just stored."""
    from millstream import MillstreamError

    try:
        infos = [info for info in admin.list_policies() if info.name in names]
    except MillstreamError as error:
        warn(output, [f"Cannot check whether the policy skips any topics: {error.message}."])
    else:
        warn(output, _risks(infos))


def show_policies(output: Output, infos: Sequence["PolicyInfo"]) -> None:
    """Print a row for each policy."""
    empty = "No policies. `millstream policy create` creates one."
    is_narrow = output.form == "table" and terminal_width(output.stdout) < _ALL_COLUMNS_WIDTH
    columns = [column for column in _COLUMNS if not (is_narrow and column.key == "size")]
    output.show(document(infos), Table(columns, list(map(_facts, infos)), empty=empty))
    if infos and output.prints_tables:
        output.note("The counts are of the lines masked or dropped since the brokers last started.")
    warn(output, _risks(infos))
    warn(output, (warning for info in infos for warning in info.warnings))


def show_policy(output: Output, info: "PolicyInfo") -> None:
    """Print all facts of a policy."""
    if output.prints_tables:
        facts = _facts(info)
        outcome = "masked" if info.policy.masks else "dropped"
        facts["lines"] += f" ({facts.pop('size')}) {outcome} since the brokers last started"
        for name, text in facts.items():
            if text:
                output.line(f"{name.capitalize() + ':':8} {visible(text)}")
    output.show(document(info))
    warn(output, [*_risks([info]), *info.warnings])


def show_detectors(output: Output, descriptions: Mapping[str, str]) -> None:
    """Print a row for each detector."""
    rows = [{"name": name, "description": text} for name, text in descriptions.items()]
    output.show(rows, Table(_DETECTOR_COLUMNS, rows))


def example_lines(example: "PolicyExample", width: int, *, shows_secrets: bool) -> list[str]:
    """Return an example in the notation of a diff. Of a line that exceeds the width, the part
    around the first change is shown."""
    original = visible(example.original)
    if example.masked is None:
        return [clipped(f"- {original}", width)]
    masked = visible(example.masked)
    if masked == original:
        lines = [f"  {masked}"]
    else:
        start = _start_of_excerpt(original, masked, width)
        cut = "…" if start else ""
        lines = [f"- {cut}{original[start:]}"] if shows_secrets else []
        lines.append(f"+ {cut}{masked[start:]}")
    lines += [visible(f"+   {name}: {value}") for name, value in example.masked_envelope.items()]
    return [clipped(line, width) for line in lines]


def note_example_hashes(output: Output, policy: "Policy", trial: "PolicyTrial") -> None:
    """A preview hashes with a random key, so a search for its replacements would find nothing."""
    if policy.hash and trial.examples:
        output.note("These hashes are only examples. `millstream policy hash` prints real ones.")


def effect_of(policy: "Policy", trial: "PolicyTrial", source: str) -> str:
    """Return a sentence with the counts. ``source`` describes the lines, such as ``in @logs``."""
    if not trial.tested_lines:
        return f"There are no lines {source} to test the policy on."
    verb = "mask" if policy.masks else "drop"
    if trial.binary_records:
        verb = "match"  # The broker's warning says what happens to the binary records.
    about = "about " if policy.sample and trial.affected_lines else ""
    tested = counted(trial.tested_lines, "line")
    share = _percentage(trial.affected_lines, trial.tested_lines)
    return (
        f"The policy would {verb} {about}{trial.affected_lines:,} of {tested} {source} ({share})."
    )


def _start_of_excerpt(original: str, masked: str, width: int) -> int:
    """Return a position that puts the first change into the first third of a row, unless the rest
    of both lines fits."""
    pairs = enumerate(zip_longest(original, masked))
    change = next(index for index, (old, new) in pairs if old != new)
    for start in range(max(0, change - width), change):
        lead_width = width_of(masked[start:change])
        rest_width = max(width_of(text[start:]) for text in (original, masked))
        if lead_width <= width // 3 or len("+ …") + rest_width <= width:
            return start
    return change


def _risks(infos: Iterable["PolicyInfo"]) -> Iterator[str]:
    return (f"The policy {as_code(info.name)} {risk}." for info in infos for risk in info.risks)


def _percentage(part: int, whole: int) -> str:
    """Round down, so that 100% means all lines."""
    percent = 100 * part // whole
    return "less than 1%" if part and not percent else f"{percent}%"


def _action(policy: "Policy") -> str:
    if policy.masks:
        values = masked_values(policy.mask, policy.mask_fields, policy.mask_regexes)
        binary = "; pass binary" if policy.pass_binary else ""
        return f"{'hash' if policy.hash else 'mask'} {', '.join(values)}{binary}"
    if policy.sample is not None:
        return f"keep {100 * policy.sample:g}%"
    return "drop" if policy.drop else "unknown to this release"


def _facts(info: "PolicyInfo") -> dict[str, str]:
    policy = info.policy
    return {
        "name": info.name,
        "topics": ", ".join(policy.topics),
        "where": policy.where,
        "action": _action(policy),
        "lines": f"{info.affected_lines:,}",
        "size": format_size(info.affected_bytes),
        "updated": f"{describe_time(info.updated_ms)} by {info.updated_by}",
    }
