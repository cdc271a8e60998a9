"""Describes the progress, the scope and the errors of a search in words."""

import re
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from millstream.shared.wording import counted, format_size
from millstream_server.cli.commands.logs.rendering.local_time import describe_time
from millstream_server.cli.commands.logs.rendering.terminal_text import (
    CYAN,
    DIM,
    Fragment,
    clipped,
    width_of,
)
from millstream_server.runtime.text.code_spans import listed_as_code
from millstream_server.runtime.text.control_characters import visible

if TYPE_CHECKING:
    from millstream import SearchProgress

_BAR_WIDTH_MAX = 30
_DESCRIBED_POLICIES_MAX = 2
_NAMED_POLICIES_MAX = 8
_COLUMN = re.compile(r"column \d+: ")


def progress_row(progress: "SearchProgress", hits: int, width: int) -> list[Fragment]:
    """Return a progress bar that is narrower than ``width``, so that it can be redrawn in place."""
    total = progress.bytes_searched + progress.bytes_remaining
    share = progress.bytes_searched / total if total else 0.0
    searched = f"{format_size(progress.bytes_searched)} of {format_size(total)}"
    parts = [f"{int(100 * share):3}%", searched]
    if hits:
        parts.append(counted(hits, "hit"))
    bar_width = min(_BAR_WIDTH_MAX, width // 4)
    filled = int(share * bar_width)
    return [
        Fragment("━" * filled, CYAN),
        Fragment("─" * (bar_width - filled), DIM),
        Fragment(clipped(f" {'  '.join(parts)}", max(1, width - bar_width - 1))),
    ]


def time_range(since_ms: int | None, until_ms: int | None) -> str:
    """Return a phrase that begins with a space, or nothing for a range without limits."""
    if since_ms is not None and until_ms is not None:
        return f" from {describe_time(since_ms)} to {describe_time(until_ms)}"
    if since_ms is not None:
        return f" since {describe_time(since_ms)}"
    return "" if until_ms is None else f" before {describe_time(until_ms)}"


def no_hits(topics: Sequence[str], progress: "SearchProgress") -> str:
    """Return a sentence that says what a search without hits has covered."""
    times = time_range(progress.since_ms, progress.until_ms)
    if not times and not progress.failures:
        times = " at any time"
    partitions = counted(progress.partitions_total, "partition")
    scope = ", ".join(topics)
    if progress.failures:
        partitions = f"{progress.partitions_total - len(progress.failures):,} of {partitions}"
        scope = f"the part of {scope} that could be searched"
    size = format_size(progress.bytes_searched)
    return f"No hits in {scope}{times} (searched {size} in {partitions})."


def policy_note(policies: Mapping[str, str]) -> str:
    """Return a note about some of ``SearchProgress.removing_policies``. Many policies are only
    named."""
    sentences = list(policies.values())
    names = list(filter(None, policies))
    if len(names) > _DESCRIBED_POLICIES_MAX:
        listed = listed_as_code(names[:_NAMED_POLICIES_MAX])
        if len(names) > _NAMED_POLICIES_MAX:
            listed += f" and {len(names) - _NAMED_POLICIES_MAX:,} more"
        sentences = [
            f"The policies {listed} have dropped or sampled lines: see `millstream policy list`.",
            *(sentence for name, sentence in policies.items() if not name),
        ]
    return " ".join(["Lines may be missing.", *sentences])


def syntax_error(message: str, query: str, position: int, width: int) -> str:
    """Return the error, the query, and a caret under the position. Of a query that is wider than
    ``width``, the part around the position is shown."""
    before, after = visible(query[:position]), visible(query[position:])
    free_width = max(10, width - 3)
    if width_of(before + after) > free_width:
        before = clipped(before[::-1], max(free_width // 2, free_width - width_of(after)))[::-1]
        after = clipped(after, free_width - width_of(before))
    problem = visible(_COLUMN.sub("", message, count=1))
    return f"{problem}\n  {before}{after}\n  {' ' * width_of(before)}^"
