"""The checks of alerts find every incident that was not notified, or not resolved."""

import pytest

from tools.campaigns.faults.alerts.incidents import (
    INVENTED,
    MISSED,
    UNRESOLVED,
    Incident,
    Notice,
    incident_anomalies,
    incident_counts,
    notification_delays_ms,
    without_a_firing,
)

ACKNOWLEDGED = Incident("a", 10.0)
IN_DOUBT = Incident("a", None)
FIRING = Notice("a1", "a", True, 12.0)
RESOLVED = Notice("a2", "a", False, 25.0)


def anomaly_names(incidents: list[Incident], notices: list[Notice]) -> list[str]:
    return [name for name, _ in incident_anomalies(incidents, notices)]


@pytest.mark.parametrize(
    ("incident", "notices", "expected"),
    [
        (ACKNOWLEDGED, [FIRING, RESOLVED], []),
        (ACKNOWLEDGED, [FIRING, RESOLVED, FIRING, RESOLVED], []),
        (ACKNOWLEDGED, [], [MISSED]),
        (ACKNOWLEDGED, [RESOLVED], [MISSED]),
        (ACKNOWLEDGED, [FIRING], [UNRESOLVED]),
        (ACKNOWLEDGED, [FIRING, RESOLVED, FIRING], [UNRESOLVED]),
        (ACKNOWLEDGED, [FIRING, RESOLVED._replace(incident="b")], [UNRESOLVED, INVENTED]),
        (IN_DOUBT, [], []),
        (IN_DOUBT, [FIRING, RESOLVED], []),
        (IN_DOUBT, [FIRING], [UNRESOLVED]),
        (IN_DOUBT, [RESOLVED], [MISSED]),
    ],
)
def test_an_incident_must_fire_and_end_resolved(
    incident: Incident, notices: list[Notice], expected: list[str]
) -> None:
    assert anomaly_names([incident], notices) == expected


def test_the_planted_fault_removes_an_incident_that_had_to_be_notified() -> None:
    incidents = [Incident("doubtful", None), ACKNOWLEDGED]
    assert anomaly_names(incidents, without_a_firing(incidents, [FIRING, RESOLVED])) == [MISSED]


def test_the_figures_distinguish_a_duplicate_from_a_second_firing() -> None:
    incidents = [ACKNOWLEDGED, Incident("b", 20.0), Incident("c", 30.0), Incident("d", None)]
    notices = [
        FIRING,
        FIRING._replace(received_s=14.0),
        RESOLVED,
        Notice("b1", "b", True, 26.0),
        Notice("b2", "b", False, 27.0),
        Notice("b3", "b", True, 28.0),
    ]
    assert incident_counts(incidents, notices) == {
        "incidents": 3,
        "notified": 2,
        "resolved": 1,
        "in_doubt": 1,
        "duplicates": 1,
        "fired_again": 1,
    }
    assert notification_delays_ms(incidents, notices) == [2000.0, 6000.0]
