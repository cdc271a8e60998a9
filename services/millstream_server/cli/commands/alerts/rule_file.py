"""The file of ``millstream alert apply`` and ``millstream alert export``."""

import os
from pathlib import Path
from typing import Self

from msgspec import field

from millstream import AlertDestination, AlertRule
from millstream_metadata.security.principals import TEXT_BYTES_MAX
from millstream_server.cli.commands.alerts.destination_options import read_url
from millstream_server.cli.commands.alerts.options import (
    duration_ms,
    duration_or_zero_ms,
    exact_duration,
    kinds_of,
    split,
)
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.yaml_file import YamlMapping

_Names = str | tuple[str, ...]
#: YAML reads a zero without a unit as a number.
_Duration = str | int


class DeclaredDestination(YamlMapping, frozen=True):
    """A destination, with one source of its URL."""

    name: str
    kind: str
    url: str | None = None
    url_env: str | None = None
    url_file: str | None = None

    def resolved(self, folder: Path) -> AlertDestination:
        """Read the URL. Raises UsageError or OSError."""
        named = f"the destination {self.name}"
        if sum(source is not None for source in (self.url, self.url_env, self.url_file)) != 1:
            raise UsageError(f"{named} needs exactly one of url, urlEnv and urlFile")
        url = self.url if self.url_file is None else read_url(folder / self.url_file)
        if self.url_env is not None:
            if not self.url_env.isidentifier():
                raise UsageError(f"the urlEnv of {named} must be a variable's name, without $")
            if (url := os.environ.get(self.url_env)) is None:
                raise UsageError(f"{named} needs the environment variable {self.url_env}")
        if not (url and url.strip()):
            raise UsageError(f"the URL of {named} is empty")
        return AlertDestination(self.name, self.kind, url.strip())


class DeclaredRule(YamlMapping, frozen=True):
    """A rule. The keys are the options of ``millstream alert create``."""

    name: str
    topics: _Names
    query: str = ""
    stats: str = ""
    above: int | float | None = None
    silence: bool = False
    new_pattern: bool = False
    within: str = "5m"
    by: _Names = ()
    baseline: str = ""
    fire_after: _Duration = field(default=0, name="for")
    keep_firing: _Duration = 0
    remind: _Duration = 0
    to: _Names = ()
    labels: dict[str, str | bool | int] = field(default_factory=dict)
    description: str = ""
    extract: str | tuple[str, ...] = ()
    extract_regex: str | tuple[str, ...] = ()

    @classmethod
    def of(cls, rule: AlertRule) -> Self:
        """Return the declaration that resolves to a rule."""
        is_whole = rule.above is not None and float(rule.above).is_integer()
        return cls(
            rule.name,
            tuple(rule.topics),
            rule.query,
            rule.statistic,
            int(rule.above or 0) if is_whole else rule.above,
            rule.kind == "silence",
            rule.kind == "new_pattern",
            exact_duration(rule.window_ms),
            tuple(rule.group_by),
            exact_duration(rule.baseline_ms) if rule.baseline_ms else "",
            exact_duration(rule.for_ms) if rule.for_ms else 0,
            exact_duration(rule.keep_firing_ms) if rule.keep_firing_ms else 0,
            exact_duration(rule.remind_ms) if rule.remind_ms else 0,
            tuple(rule.destinations),
            dict(rule.labels),
            rule.description,
        )

    def resolved(self) -> AlertRule:
        """Return the rule. Raises UsageError."""
        named, kinds = f"rule {self.name}", kinds_of(self.above, self.silence, self.new_pattern)
        if len(kinds) != 1:
            raise UsageError(f"{named} needs exactly one of above, silence and newPattern")
        return AlertRule(
            self.name,
            split(self.topics),
            self.query,
            kind=kinds[0],
            above=self.above,
            window_ms=duration_ms(f"{named}: within", self.within),
            statistic=self.stats,
            group_by=split(self.by) if isinstance(self.by, str) else self.by,
            baseline_ms=duration_ms(f"{named}: baseline", self.baseline) if self.baseline else None,
            for_ms=duration_or_zero_ms(f"{named}: for", str(self.fire_after)),
            keep_firing_ms=duration_or_zero_ms(f"{named}: keepFiring", str(self.keep_firing)),
            remind_ms=duration_or_zero_ms(f"{named}: remind", str(self.remind)),
            destinations=split(self.to),
            labels={
                name: value if isinstance(value, str) else str(value).lower()
                for name, value in self.labels.items()
            },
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
