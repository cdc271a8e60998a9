"""The shared timer of a connection's fetches, on a clock that the tests move."""

from millstream_server.kafka.partitions.alarm import Alarm


class Timer:
    def __init__(self, at_s, callback):
        self.at_s, self.callback = at_s, callback

    def cancel(self):
        self.callback = None


class Loop:
    def __init__(self):
        self.now_s, self.timers, self.rang_s = 0, [], []
        self.alarm = Alarm(lambda: self.now_s, self._call_later)

    def _call_later(self, delay_s, callback):
        self.timers.append(Timer(self.now_s + delay_s, callback))
        return self.timers[-1]

    def set(self, deadline_s):
        self.alarm.set(deadline_s, lambda: self.rang_s.append(self.now_s))

    def run(self, seconds):
        for _ in range(seconds):
            self.now_s += 1
            for timer in self.timers:
                if timer.at_s == self.now_s and timer.callback:
                    timer.callback()


def test_later_deadlines_share_a_timer_and_only_the_last_one_counts():
    loop = Loop()
    for deadline_s in (5, 6, 7):
        loop.set(deadline_s)
    assert len(loop.timers) == 1
    loop.run(20)
    assert loop.rang_s == [7]


def test_an_earlier_deadline_does_not_wait_for_the_running_timer():
    loop = Loop()
    loop.set(10)
    loop.set(2)
    loop.run(20)
    assert loop.rang_s == [2]


def test_a_cleared_alarm_stays_silent_and_can_be_set_again():
    loop = Loop()
    loop.set(2)
    loop.alarm.callback = None
    loop.run(5)
    loop.set(8)
    loop.run(20)
    assert loop.rang_s == [8]
