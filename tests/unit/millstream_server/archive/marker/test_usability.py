"""A broker's reports to the controller about its access to the archive."""

import pytest

from millstream_server.archive.marker.usability import UsabilityTracker


def reports(outage, first_check_s=0, hangs=False):
    """Return a broker's report for each second."""
    usability, due_s, found = UsabilityTracker(30), first_check_s, []
    for now_s in range(600):
        usable = now_s not in outage
        if now_s >= due_s and (usable or not hangs):
            usability.note(now_s, usable=usable)
            due_s = now_s + (30 if usable else 2)
        found.append(usability.steady(now_s))
    return found


def test_a_failure_and_a_recovery_are_reported_after_a_minute():
    assert reports(range(100)) == [None] * 60 + [False] * 40 + [None] * 60 + [True] * 440


def test_intermittent_access_is_never_reported():
    assert set(reports({second for second in range(600) if second % 80 < 45})) == {None}


@pytest.mark.parametrize("length_s", [10, 59, 61, 201])
def test_brokers_never_contradict_each_other_in_a_shared_outage(length_s):
    outage = range(150, 150 + length_s)
    brokers = [reports(outage, first, hangs) for first in range(30) for hangs in (False, True)]
    assert not any({True, False} <= set(moment) for moment in zip(*brokers, strict=True))
