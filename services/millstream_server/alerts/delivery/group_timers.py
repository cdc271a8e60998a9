"""Decides how long an Alertmanager must know a firing before it may learn of the resolution.

Alertmanager notifies of the alerts that are firing when a group's timer expires: ``group_wait``
after a new group's first alert, and then every ``group_interval``. An alert that fires and resolves
between two of these times sends no page. Alertmanager sends resolutions only at the same times, so
holding one back for less than a period rarely delays it.
"""

import re

import msgspec

#: A route with longer timers is hardly one that pages, and must not delay the other routes.
HOLD_MS_MAX = 10 * 60_000
_MARGIN_MS = 5000
_UNIT_MS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000}
_UNIT_MS |= {"d": 86_400_000, "w": 7 * 86_400_000, "y": 365 * 86_400_000}


class GroupTimers(msgspec.Struct, frozen=True):
    """The longest timers of an Alertmanager's routes. The defaults are Alertmanager's."""

    wait_ms: int = 30_000
    interval_ms: int = 300_000

    def hold_ms(self, *, joins_group: bool) -> int:
        """Return the least time between a firing and its resolution."""
        timer_ms = max(self.wait_ms, self.interval_ms) if joins_group else self.wait_ms
        return min(timer_ms + _MARGIN_MS, HOLD_MS_MAX)


class _Config(msgspec.Struct):
    original: str


class _Status(msgspec.Struct):
    config: _Config


def timers_of(status: bytes) -> GroupTimers:
    """Read the response of ``GET /api/v2/status``. Any other response gives the defaults."""
    defaults = GroupTimers()
    try:
        config = msgspec.json.decode(status, type=_Status).config.original
    except ValueError, RecursionError:
        return defaults
    return GroupTimers(
        _longest_ms(config, "group_wait", defaults.wait_ms),
        _longest_ms(config, "group_interval", defaults.interval_ms),
    )


def _longest_ms(config: str, setting: str, default_ms: int) -> int:
    """Alertmanager formats this YAML itself, so the root route's keys are indented by two."""
    found = re.findall(rf"^([ -]+){setting}: (\w{{1,40}})$", config, re.MULTILINE)
    durations = [_duration_ms(duration) for _, duration in found]
    if not any(indentation == "  " for indentation, _ in found):
        durations.append(default_ms)
    return max(durations)


def _duration_ms(duration: str) -> int:
    parts = re.findall("([0-9]+)(ms|[smhdwy])", duration)
    return sum(int(number) * _UNIT_MS[unit] for number, unit in parts)
