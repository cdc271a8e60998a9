"""The fault campaign fails if an available cluster stops taking backup points."""

from tools.campaigns.faults.backups.starvation import STARVED_S, BackupSample, StarvationCheck

STUCK = BackupSample(is_available=True, point_ms=1, problem="the cut failed")
ADVANCED = BackupSample(is_available=True, point_ms=2)
OUTAGE = BackupSample()


def anomalies(*samples: BackupSample) -> list[tuple[str, str]]:
    """The samples are half of the limit apart."""
    check = StarvationCheck()
    for number, sample in enumerate(samples):
        check.note(sample, number * STARVED_S / 2)
    return check.anomalies()


def test_available_time_adds_up_across_outages_and_a_later_point_does_not_excuse_it():
    [(name, text)] = anomalies(STUCK, STUCK, OUTAGE, STUCK, STUCK, STUCK, ADVANCED)
    assert name == "backup-starved"
    assert "the cut failed" in text


def test_an_outage_is_not_a_starvation():
    assert anomalies(STUCK, STUCK, OUTAGE, OUTAGE, OUTAGE, STUCK, STUCK) == []


def test_each_new_point_restarts_the_count():
    assert anomalies(STUCK, STUCK, STUCK, ADVANCED, ADVANCED, ADVANCED) == []
