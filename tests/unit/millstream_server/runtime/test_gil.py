"""A long loop pauses for the event loop, but still advances on a saturated machine."""

import pytest

from millstream_server.runtime.system import gil


class Machine:
    """Replaces the module ``time``. Each pause lasts ``pause_s``."""

    def __init__(self, pause_s):
        self._pause_s = pause_s
        self.now_s = 0.0
        self.pause_count = 0

    def perf_counter(self):
        return self.now_s

    def sleep(self, _):
        self.now_s += self._pause_s
        self.pause_count += 1


def count_pauses(monkeypatch, *, pause_s, item_count, item_s):
    machine = Machine(pause_s)
    monkeypatch.setattr(gil, "time", machine)
    for _ in gil.sharing_gil(range(item_count)):
        machine.now_s += item_s
    return machine.pause_count


@pytest.mark.parametrize(("pause_s", "expected"), [(0.000_1, 500), (0.004, 50), (1.0, 20)])
def test_slow_pauses_become_rarer_up_to_a_limit(monkeypatch, pause_s, expected):
    count = count_pauses(monkeypatch, pause_s=pause_s, item_count=10_000, item_s=0.000_01)
    assert count == pytest.approx(expected, rel=0.1)


def test_no_pause_follows_the_last_item(monkeypatch):
    assert count_pauses(monkeypatch, pause_s=0.001, item_count=1, item_s=1.0) == 0
