"""The options that define a rule."""

from collections.abc import Sequence
from decimal import Decimal
from enum import StrEnum
from typing import Annotated, Any

import typer

from millstream.shared.units import parse_duration_ms
from millstream.shared.units.formats import format_duration
from millstream_server.cli.invocation.durations import duration_ms, duration_or_zero_ms
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.names import complete_alert, complete_destination

NO_LINE_CONDITION = (
    "say when the rule fires, with exactly one of --above N, --below N, --silence and --new-pattern"
)
NO_CONDITION = (
    f"{NO_LINE_CONDITION} for lines, or of --lag DURATION, --backlog N, --retention DURATION and "
    "--watch SUBJECT"
)


def _decimal(text: str) -> Decimal:
    try:
        float(text)  # Unlike Decimal, this rejects sNaN.
        return Decimal(text)
    except ValueError, ArithmeticError:
        raise typer.BadParameter(f"{text!r} is not a number") from None


class Watched(StrEnum):
    """The kinds of rule that need no limit."""

    STUCK = "stuck"
    DEAD_LETTERS = "dead-letters"
    HEALTH = "health"


Name = Annotated[
    str, typer.Argument(metavar="NAME", help="The name of the rule.", autocompletion=complete_alert)
]
Above = Annotated[
    Decimal | None,
    typer.Option(
        "--above",
        metavar="N",
        parser=_decimal,
        help="Fire if the number of lines, or the statistic, exceeds N.",
    ),
]
Below = Annotated[
    Decimal | None,
    typer.Option(
        "--below",
        metavar="N",
        parser=_decimal,
        help="Fire if the number of lines, or the statistic, is less than N. Without lines, a "
        "count or a sum is zero.",
    ),
]
Silence = Annotated[bool, typer.Option("--silence", help="Fire if no line matches.")]
NewPattern = Annotated[
    bool,
    typer.Option(
        "--new-pattern",
        help="Fire if a line has a new pattern. The default query is then `level>=error`.",
    ),
]
Lag = Annotated[
    str | None,
    typer.Option(
        "--lag",
        metavar="DURATION",
        help="Fire if a record has waited for a group or a queue for longer than this.",
    ),
]
Backlog = Annotated[
    int | None,
    typer.Option(
        "--backlog",
        metavar="N",
        min=0,
        help="Fire if more than N records of a topic wait for a group or a queue.",
    ),
]
Retention = Annotated[
    str | None,
    typer.Option(
        "--retention",
        metavar="DURATION",
        help="Fire if retention will delete a group's unread records within this time.",
    ),
]
Watch = Annotated[
    Watched | None,
    typer.Option(
        "--watch",
        metavar="SUBJECT",
        help="Fire for each group that is `stuck`, for new `dead-letters` in the window, or for "
        "each warning and critical finding of the cluster's `health`.",
    ),
]
Groups = Annotated[
    list[str] | None,
    typer.Option(
        "--group",
        metavar="IDS",
        help="Watch only these groups and queues, separated by commas. `*` matches any text.",
    ),
]
Findings = Annotated[
    list[str] | None,
    typer.Option(
        "--findings",
        metavar="CODES",
        help="Watch only these findings of the health check, such as `BACKUP_OVERDUE`.",
    ),
]
IgnoredFindings = Annotated[
    list[str] | None,
    typer.Option("--ignore-findings", metavar="CODES", help="Watch all findings except these."),
]
To = Annotated[
    list[str] | None,
    typer.Option(
        "--to",
        metavar="DESTINATIONS",
        help="Notify these destinations, separated by commas.",
        autocompletion=complete_destination,
    ),
]
Within = Annotated[
    str | None,
    typer.Option(
        "--within", metavar="DURATION", help="The length of the window. The default is `5m`."
    ),
]
Statistic = Annotated[
    str | None,
    typer.Option(
        "--stats",
        metavar="STATISTIC",
        help="Compare a statistic, such as `'p95(duration_ms)'`, instead of the count.",
    ),
]
By = Annotated[
    list[str] | None,
    typer.Option(
        "--by",
        metavar="FIELDS",
        help="Fire separately for each value of up to four fields, separated by commas.",
    ),
]
Baseline = Annotated[
    str | None,
    typer.Option(
        "--baseline",
        metavar="DURATION",
        help="How far to look back for known patterns (by default `1d`), or for the groups that "
        "a new `--silence` or `--below` rule expects (by default `5m`).",
    ),
]
For = Annotated[
    str | None,
    typer.Option(
        "--for",
        metavar="DURATION",
        help="Fire only once the condition has held for this long. By default, fire at once.",
    ),
]
KeepFiring = Annotated[
    str | None,
    typer.Option(
        "--keep-firing",
        metavar="DURATION",
        help="Resolve only once the condition has been absent for this long. By default, resolve "
        "at once.",
    ),
]
Remind = Annotated[
    str | None,
    typer.Option(
        "--remind",
        metavar="DURATION",
        help="Notify again at this interval while the rule fires. By default, notify once.",
    ),
]


def kinds_of(above: object, below: object, silence: bool, new_pattern: bool) -> list[str]:
    """Return the kinds of rule that the options ask for."""
    chosen = {
        "threshold": above is not None,
        "below": below is not None,
        "silence": silence,
        "new_pattern": new_pattern,
    }
    return [kind for kind, is_chosen in chosen.items() if is_chosen]


def observing_conditions(
    lag: Lag, backlog: Backlog, retention: Retention, watch: Watch, prefix: str = "--"
) -> list[dict[str, Any]]:
    """Return the fields of ``AlertRule`` for each condition on consumers or health that the options
    ask for. ``prefix`` precedes an option's name in an error. Raises UsageError."""
    conditions: list[dict[str, Any]] = [
        {"kind": kind, "window_ms": duration_ms(f"{prefix}{kind}", limit)}
        for kind, limit in (("lag", lag), ("retention", retention))
        if limit is not None
    ]
    if backlog is not None:
        conditions.append({"kind": "backlog", "above": backlog})
    if watch is not None:
        conditions.append({"kind": watch.value.replace("-", "_")})
    return conditions


def condition_of(
    above: Above,
    below: Below,
    silence: Silence,
    new_pattern: NewPattern,
    within: Within,
    statistic: Statistic,
    by: By,
    baseline: Baseline,
) -> dict[str, Any]:
    """Return the fields of ``AlertRule`` that the options set. Raises UsageError."""
    kinds = kinds_of(above, below, silence, new_pattern)
    if len(kinds) > 1:
        raise UsageError(NO_LINE_CONDITION)
    condition: dict[str, Any] = {"kind": kinds[0], "above": above, "below": below} if kinds else {}
    if within is not None:
        condition["window_ms"] = duration_ms("--within", within)
    if baseline is not None:
        condition["baseline_ms"] = duration_ms("--baseline", baseline)
    if statistic is not None:
        condition["statistic"] = statistic
    if by:
        condition["group_by"] = split(by)
    return condition


def timing_of(fire_after: For, keep_firing: KeepFiring, remind: Remind) -> dict[str, Any]:
    """Return the delays and the reminder of ``AlertRule`` that the options set.

    Raises UsageError.
    """
    given = (
        ("for_ms", "--for", fire_after),
        ("keep_firing_ms", "--keep-firing", keep_firing),
        ("remind_ms", "--remind", remind),
    )
    return {
        field: duration_or_zero_ms(option, text)
        for field, option, text in given
        if text is not None
    }


def exact_duration(length_ms: int) -> str:
    """Return a text that parses to exactly this duration."""
    text = format_duration(length_ms)
    return text if parse_duration_ms(text) == length_ms else f"{length_ms}ms"


def split(lists: Sequence[str]) -> list[str]:
    """Return the entries of one or several texts, in which commas separate them."""
    texts = [lists] if isinstance(lists, str) else lists
    return [entry.strip() for text in texts for entry in text.split(",") if entry.strip()]
