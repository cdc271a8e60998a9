"""The file of ``millstream alert apply`` and ``millstream alert export``."""

import os
from decimal import Decimal
from pathlib import Path
from typing import Any, Self

from msgspec import field

from millstream import AlertDestination, AlertRule
from millstream_metadata.security.principals import TEXT_BYTES_MAX
from millstream_server.cli.commands.alerts.destination_options import (
    distinct_headers,
    read_body,
    read_secret,
)
from millstream_server.cli.commands.alerts.options import (
    Watched,
    exact_duration,
    kinds_of,
    observing_conditions,
    split,
)
from millstream_server.cli.invocation.durations import duration_ms, duration_or_zero_ms
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.yaml_file import YamlMapping
from millstream_server.logs.parsers.definitions.block_text import without_final_breaks

_Names = str | tuple[str, ...]
_WITHIN = "5m"
_KINDS_WITH_WITHIN = ("threshold", "below", "silence", "new_pattern", "dead_letters")


class DeclaredHeader(YamlMapping, frozen=True):
    """An HTTP header of a destination, with one source of its value."""

    name: str
    value: str | None = None
    value_env: str | None = None
    value_file: str | None = None

    def resolved(self, destination: str, folder: Path) -> str:
        """Read the value. Raises UsageError or OSError."""
        named = f"a header of {destination}"
        return _secret(named, "value", self.value, self.value_env, self.value_file, folder)


class DeclaredDestination(YamlMapping, frozen=True):
    """A destination, with one source of its URL."""

    name: str
    kind: str
    url: str | None = None
    url_env: str | None = None
    url_file: str | None = None
    recipients: _Names = ()
    sender: str = ""
    body: str = ""
    body_file: str | None = None
    content_type: str = ""
    headers: tuple[DeclaredHeader, ...] = ()

    def resolved(self, folder: Path) -> AlertDestination:
        """Read the URL, the body and the headers. Raises UsageError or OSError."""
        named = f"the destination {self.name}"
        if self.body and self.body_file is not None:
            raise UsageError(f"{named} cannot have both body and bodyFile")
        headers = [(header.name, header.resolved(named, folder)) for header in self.headers]
        return AlertDestination(
            self.name,
            self.kind,
            _secret(named, "url", self.url, self.url_env, self.url_file, folder),
            recipients=split(self.recipients),
            sender=self.sender,
            body_template=self.body
            if self.body_file is None
            else read_body(folder / self.body_file),
            content_type=self.content_type,
            headers=distinct_headers(headers),
        )


class DeclaredRule(YamlMapping, frozen=True):
    """A rule. The keys are the options of ``millstream alert create``."""

    name: str
    topics: _Names = ()
    query: str = ""
    stats: str = ""
    # These are read as texts, because a float would lose digits.
    above: str | int | float | None = None
    below: str | int | float | None = None
    silence: bool = False
    new_pattern: bool = False
    lag: str | None = None
    backlog: int | None = None
    retention: str | None = None
    watch: Watched | None = None
    groups: _Names = ()
    findings: _Names = ()
    ignore_findings: _Names = ()
    within: str = _WITHIN
    by: _Names = ()
    baseline: str = ""
    fire_after: str = field(default="0", name="for")
    keep_firing: str = "0"
    remind: str = "0"
    to: _Names = ()
    labels: dict[str, str] = field(default_factory=dict)
    description: str = ""
    extract: str | tuple[str, ...] = ()
    extract_regex: str | tuple[str, ...] = ()

    @classmethod
    def of(cls, rule: AlertRule) -> Self:
        """Return the declaration that resolves to a rule."""
        window = exact_duration(rule.window_ms)
        watched = rule.kind.replace("_", "-")
        return cls(
            rule.name,
            tuple(rule.topics),
            rule.query,
            stats=rule.statistic,
            above=_declared(rule.above) if rule.kind == "threshold" else None,
            below=_declared(rule.below),
            silence=rule.kind == "silence",
            new_pattern=rule.kind == "new_pattern",
            lag=window if rule.kind == "lag" else None,
            backlog=int(rule.above or 0) if rule.kind == "backlog" else None,
            retention=window if rule.kind == "retention" else None,
            watch=Watched(watched) if watched in set(Watched) else None,
            groups=tuple(rule.group_ids),
            findings=tuple(rule.findings),
            ignore_findings=tuple(rule.ignored_findings),
            within=window if rule.kind in _KINDS_WITH_WITHIN else _WITHIN,
            by=tuple(rule.group_by),
            baseline=exact_duration(rule.baseline_ms) if rule.baseline_ms else "",
            fire_after=exact_duration(rule.for_ms) if rule.for_ms else "0",
            keep_firing=exact_duration(rule.keep_firing_ms) if rule.keep_firing_ms else "0",
            remind=exact_duration(rule.remind_ms) if rule.remind_ms else "0",
            to=tuple(rule.destinations),
            labels=dict(rule.labels),
            description=rule.description,
        )

    def resolved(self) -> AlertRule:
        """Return the rule. Raises UsageError."""
        named = f"rule {self.name}"
        kinds = kinds_of(self.above, self.below, self.silence, self.new_pattern)
        above = _threshold(f"{named}: above", self.above)
        below = _threshold(f"{named}: below", self.below)
        conditions = [
            *({"kind": kind, "above": above, "below": below} for kind in kinds),
            *observing_conditions(self.lag, self.backlog, self.retention, self.watch, f"{named}: "),
        ]
        if len(conditions) != 1:
            raise UsageError(
                f"{named} needs exactly one of above, below, silence, newPattern, lag, backlog, "
                "retention and watch"
            )
        if kinds and not self.topics:
            raise UsageError(f"{named} needs topics")
        if "window_ms" in conditions[0] and self.within != _WITHIN:
            raise UsageError(f"{named} cannot have within, because its condition is a duration")
        condition: dict[str, Any] = {"window_ms": duration_ms(f"{named}: within", self.within)}
        condition.update(*conditions)
        return AlertRule(
            self.name,
            split(self.topics),
            self.query,
            **condition,
            group_ids=listed_names(self.groups),
            findings=split(self.findings),
            ignored_findings=split(self.ignore_findings),
            statistic=self.stats,
            group_by=listed_names(self.by),
            baseline_ms=duration_ms(f"{named}: baseline", self.baseline) if self.baseline else None,
            for_ms=duration_or_zero_ms(f"{named}: for", self.fire_after),
            keep_firing_ms=duration_or_zero_ms(f"{named}: keepFiring", self.keep_firing),
            remind_ms=duration_or_zero_ms(f"{named}: remind", self.remind),
            destinations=split(self.to),
            labels=self.labels,
            description=self.description,
            extract=self.extract,
            extract_regex=self.extract_regex,
        )


class RuleFile(YamlMapping, frozen=True):
    """Rules and destinations. ``source`` identifies the file for pruning."""

    source: str = ""
    destinations: tuple[DeclaredDestination, ...] = ()
    rules: tuple[DeclaredRule, ...] = ()

    def resolved(self, folder: Path) -> tuple[list[AlertRule], list[AlertDestination]]:
        """Return the arguments of ``Admin.apply_alerts``. Raises UsageError or OSError."""
        rules = [rule.resolved() for rule in self.rules]
        return rules, [destination.resolved(folder) for destination in self.destinations]

    def source_at(self, file: Path) -> str:
        """Return the declared source, or else as much of the file's path as a source can hold."""
        return self.source or os.fsencode(os.path.abspath(file))[-TEXT_BYTES_MAX:].decode(
            errors="ignore"
        )


def listed_names(names: _Names) -> tuple[str, ...]:
    """Split a text at its commas. The items of a list keep their commas and spaces."""
    return tuple(split(names) if isinstance(names, str) else map(without_final_breaks, names))


def _threshold(key: str, declared: str | float | None) -> Decimal | None:
    """Return the number of a key. Raises UsageError."""
    if declared is None:
        return None
    try:
        float(declared)  # Unlike Decimal, this rejects sNaN.
        return Decimal(str(declared))
    except ValueError, ArithmeticError:
        raise UsageError(f"{key} must be a number such as 1500 or 0.5, without a unit") from None


def _declared(threshold: float | Decimal | None) -> str | float | None:
    """Return a threshold as a file spells it, with all its digits."""
    if threshold is None:
        return None
    number = Decimal(str(threshold))
    if number == int(number):
        return int(number)
    return str(threshold) if isinstance(threshold, Decimal) else threshold


def _secret(
    owner: str, key: str, text: str | None, variable: str | None, file: str | None, folder: Path
) -> str:
    """Return the secret that an entry gives by one of three keys, such as ``url``, ``urlEnv`` and
    ``urlFile``. Raises UsageError or OSError."""
    if sum(source is not None for source in (text, variable, file)) != 1:
        raise UsageError(f"{owner} needs exactly one of {key}, {key}Env and {key}File")
    if file is not None:
        text = read_secret(folder / file)
    if variable is not None:
        if not variable.isidentifier():
            raise UsageError(f"the {key}Env of {owner} must be a variable's name, without $")
        if (text := os.environ.get(variable)) is None:
            raise UsageError(f"{owner} needs the environment variable {variable}")
    if not (text and text.strip()):
        raise UsageError(f"the {key} of {owner} is empty")
    return text.strip()
