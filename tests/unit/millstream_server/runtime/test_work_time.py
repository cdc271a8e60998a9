"""The processor time that a thread is charged for."""

import gc
import time

from millstream_server.runtime.system.work_time import thread_work_time


def test_the_time_of_a_garbage_collection_is_not_counted(monkeypatch):
    used_s = [0.0]
    monkeypatch.setattr(time, "thread_time", lambda: used_s[0])

    class SlowToCollect:
        def __del__(self):
            used_s[0] += 0.05

    began_s = thread_work_time()
    cycle = SlowToCollect()
    cycle.itself = cycle
    del cycle
    gc.collect()
    used_s[0] += 0.001
    assert round(thread_work_time() - began_s, 6) == 0.001
