"""Compares the incidents of a campaign with the notifications that arrived. No I/O.

Every incident whose lines were acknowledged must be notified at least once. An incident with a line
in doubt may be notified or not. In both cases, the last notification must be the resolution. All
times are monotonic seconds.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

MISSED, UNRESOLVED, INVENTED = "alert-missed", "alert-unresolved", "alert-invented"


class Incident(NamedTuple):
    """A burst of error lines, whose field ``incident`` has the value ``name``."""

    name: str
    #: When its last line was acknowledged. None: a line is in doubt, or may have come too late.
    acknowledged_s: float | None


class Notice(NamedTuple):
    """A notification that the receiver accepted."""

    id: str
    incident: str
    is_firing: bool
    received_s: float


def incident_anomalies(
    incidents: Iterable[Incident], notices: Iterable[Notice]
) -> Iterator[tuple[str, str]]:
    """Yield the name and the details of each anomaly. ``notices`` are in order of arrival."""
    by_incident = _by_incident(notices)
    for incident in incidents:
        own = by_incident.pop(incident.name, [])
        has_fired = any(notice.is_firing for notice in own)
        if not has_fired and (own or incident.acknowledged_s is not None):
            yield MISSED, f"no notification says that {incident.name} is firing"
        elif own and own[-1].is_firing:
            yield UNRESOLVED, f"the last notification says that {incident.name} is firing"
    for name in by_incident:
        yield INVENTED, f"a notification names {name!r}, which is no incident"


def notification_delays_ms(incidents: Iterable[Incident], notices: Iterable[Notice]) -> list[float]:
    """Return the time from the acknowledgement of each incident to its first notification."""
    firings = _by_incident(notice for notice in notices if notice.is_firing)
    return [
        max(0.0, firings[incident.name][0].received_s - incident.acknowledged_s) * 1000
        for incident in incidents
        if incident.acknowledged_s is not None and incident.name in firings
    ]


def incident_counts(incidents: Sequence[Incident], notices: Sequence[Notice]) -> dict[str, int]:
    """Count the acknowledged incidents by outcome, and the notifications that came again."""
    acknowledged = {incident.name for incident in incidents if incident.acknowledged_s is not None}
    firings = _by_incident(notice for notice in notices if notice.is_firing)
    last = {notice.incident: notice for notice in notices}
    return {
        "incidents": len(acknowledged),
        "notified": len(acknowledged & firings.keys()),
        "resolved": sum(not last[name].is_firing for name in acknowledged & last.keys()),
        "in_doubt": len(incidents) - len(acknowledged),
        # A receiver can recognize a duplicate by its id, but not a second firing.
        "duplicates": len(notices) - len({notice.id for notice in notices}),
        "fired_again": sum(len({notice.id for notice in own}) > 1 for own in firings.values()),
    }


def without_a_firing(incidents: Iterable[Incident], notices: Iterable[Notice]) -> list[Notice]:
    """Falsify the notifications to test the checks: the first incident was never notified."""
    acknowledged = (incident.name for incident in incidents if incident.acknowledged_s is not None)
    first = next(acknowledged, None)
    return [notice for notice in notices if notice.incident != first]


def _by_incident(notices: Iterable[Notice]) -> dict[str, list[Notice]]:
    grouped: dict[str, list[Notice]] = defaultdict(list)
    for notice in notices:
        grouped[notice.incident].append(notice)
    return dict(grouped)
