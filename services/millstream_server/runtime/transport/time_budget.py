"""One time budget for the work of all clients on an event loop, divided fairly among them.

Client work runs as soon as it arrives, until it has used up the budget. The server is then
*behind*: further work waits in the queue of its client, and the queues are served in rounds of one
budget each. Everything that is not client work, such as Raft, replication and the heartbeats of
nodes, runs between two rounds, so it waits for one budget at most, however many clients are busy.

A round serves the client that has used the least processor time, as in start-time fair queuing
(Goyal, Vin and Cheng, SIGCOMM 1996). A client that sends little is therefore served first.
"""

import asyncio
import heapq
import time
from collections import deque
from collections.abc import Callable
from itertools import count

from millstream_server.runtime.system.even_spread import spread_fraction
from millstream_server.runtime.system.work_time import thread_work_time

Job = Callable[[], object]

# Raft's minimum election timeout is thirty times as long.
_BUDGET_S = 0.010
# A client's uninterrupted time while other clients wait.
_QUANTUM_S = 0.001
# The event loop iterations between two full rounds. A heartbeat or a replicated write takes several
# iterations on each node, and would otherwise wait for a round in each of them.
_ITERATIONS_BETWEEN = 4
# The time before each further round in which threads can take the GIL. A timer of the event loop
# would take at least a millisecond, which is a tenth of the node's capacity.
_PAUSE_S = 0.0002
# The fraction of a round that urgent clients may use while ordinary clients wait.
_URGENT_PART = 0.75
# The processor time that an idle client may save up, so that all steps of its next request run
# ahead of the busy clients.
_CREDIT_S = 0.010
# Even with the largest spread, the credit makes up for this wait. A client that expects too much
# time therefore keeps its fair share.
_EXPECTED_S_MAX = _CREDIT_S / 1.5
# A client is charged no more than this for one quantum, which may have included work for all
# clients, such as an import.
_CHARGE_S_MAX = 0.005
# A client with a single job at a time is charged only this fraction, unless the job keeps it busy
# for turn after turn. It sends one request at a time, so to get a similar latency it needs a larger
# share than clients that keep many requests in flight.
_SINGLE_JOB_PART = 0.25
# The weight of each turn in the average at which new shares start.
_AVERAGE_WEIGHT = 1 / 16


class _FairQueue:
    """The shares that have waiting jobs, in the order of the time that they have used."""

    def __init__(self) -> None:
        self.heap: list[tuple[float, int, Share]] = []
        # The highest used time of a share that was served.
        self.used_s = 0.0
        # The moving average of the served shares' used time. It is lower after a share was served
        # early, because all others were waiting for a sync.
        self.average_s = 0.0
        self._arrivals = count()
        self._shares = count()

    def new_spread(self) -> float:
        """Return the factor, from 0.5 to 1.5, for all expected times of a new share.

        Without it, similar clients would all wait at one position. The next client would then wait
        for the whole expected time of each, however little time it needs itself.
        """
        return 0.5 + spread_fraction(next(self._shares))

    def push(self, share: "Share", expected_s: float = 0.0) -> None:
        share.used_s = max(share.used_s, self.used_s - _CREDIT_S)
        heapq.heappush(self.heap, (share.used_s + expected_s, next(self._arrivals), share))

    def pop(self) -> "Share":
        _, _, share = heapq.heappop(self.heap)
        self.used_s = max(self.used_s, share.used_s)
        self.average_s += _AVERAGE_WEIGHT * (share.used_s - self.average_s)
        return share


class TimeBudget:
    """Shared by all ports of a process. Use it only on their event loop."""

    def __init__(
        self,
        timer: Callable[[], float] = time.perf_counter,
        processor_timer: Callable[[], float] = thread_work_time,
    ) -> None:
        """``timer`` limits the length of a round. Clients are charged by ``processor_timer``, so
        that they do not pay for time in which another thread, another process or the garbage
        collector ran. Among 300 busy clients, each millisecond too much is a wait of a second."""
        self._timer = timer
        self._processor_timer = processor_timer
        self._urgent = _FairQueue()
        self._ordinary = _FairQueue()
        self._left_s = _BUDGET_S
        # When the running job should return; None between jobs.
        self._deadline_s: float | None = None
        # When the last round ended, if it left jobs waiting.
        self._overloaded_at_s: float | None = None
        #: True while new work has to wait for a round.
        self.behind = False
        #: The total time during which rounds left jobs waiting.
        self.overloaded_s = 0.0

    def new_share(self, *, urgent: bool = False) -> "Share":
        """Create the share of a new client. Urgent clients are served before ordinary clients."""
        return Share(self, self._urgent if urgent else self._ordinary)

    @property
    def waiting_clients(self) -> int:
        """The number of shares that have waiting jobs."""
        return len(self._urgent.heap) + len(self._ordinary.heap)

    def enter(self) -> bool:
        """Return True if client work may run now. The caller then calls ``leave`` after it."""
        if self.behind:
            return False
        self._deadline_s = self._timer() + self._left_s
        return True

    def leave(self) -> None:
        """Deduct the time since ``enter`` from the budget."""
        if self._deadline_s is not None:
            self._left_s, self._deadline_s = self._deadline_s - self._timer(), None
        if self._left_s <= 0:
            self.fall_behind()

    def time_is_up(self) -> bool:
        """Return True if the running job should queue the rest of its work and return."""
        deadline_s = self._deadline_s
        return self.behind if deadline_s is None else self._timer() >= deadline_s

    def fall_behind(self) -> None:
        """Make new work wait for a round, which begins in the next event loop iteration."""
        if not self.behind:
            self.behind = True
            asyncio.get_running_loop().call_soon(self._run_round)

    def _run_round(self) -> None:
        urgent, ordinary = self._urgent, self._ordinary
        now_s = self._timer()
        end_s = now_s + _BUDGET_S
        urgent_left_s = _URGENT_PART * _BUDGET_S
        served_ordinary = False
        while True:
            if urgent.heap and now_s < end_s and (urgent_left_s > 0 or not ordinary.heap):
                self._run_turn(urgent, now_s)
                began_s, now_s = now_s, self._timer()
                urgent_left_s -= now_s - began_s
            elif ordinary.heap and (now_s < end_s or not served_ordinary):
                self._run_turn(ordinary, now_s)
                now_s, served_ordinary = self._timer(), True
            else:
                break
        self._end_round(now_s, end_s)

    def _run_turn(self, queue: _FairQueue, now_s: float) -> None:
        """Run the jobs of one client for a quantum, so that its responses share one write."""
        share, job_count, is_single = queue.pop(), 0, True
        self._deadline_s = now_s + _QUANTUM_S
        began_s = self._processor_timer()
        while not job_count or (share.has_jobs and not self.time_is_up()):
            job_count += 1
            job = share.take_job()
            is_single = is_single and not share.has_jobs
            try:
                job()
            except Exception as error:  # noqa: BLE001 - the other clients must still be served
                report = {"message": "the work for a client failed", "exception": error}
                asyncio.get_running_loop().call_exception_handler(report)
        self._deadline_s = None
        took_s = min(self._processor_timer() - began_s, _CHARGE_S_MAX)
        share.turn_ended(took_s, is_single=is_single)

    def _end_round(self, now_s: float, end_s: float) -> None:
        if self._overloaded_at_s is not None:
            self.overloaded_s += now_s - self._overloaded_at_s
        if self.waiting_clients:
            self._overloaded_at_s = now_s
            asyncio.get_running_loop().call_soon(self._pause, now_s, _ITERATIONS_BETWEEN)
        else:
            self._overloaded_at_s = None
            self._left_s = max(end_s - now_s, _QUANTUM_S)
            self.behind = False

    def _pause(self, began_s: float, iterations: int) -> None:
        """Let the other work run, for about one budget at most, and then start the next round."""
        if iterations > 1 and self._timer() - began_s < _BUDGET_S:
            asyncio.get_running_loop().call_soon(self._pause, began_s, iterations - 1)
        else:
            time.sleep(_PAUSE_S)
            self._run_round()


class Share:
    """One client's part of the budget, and the jobs that wait for it."""

    __slots__ = (
        "_fair_queue",
        "_jobs",
        "_new_jobs",
        "_queued",
        "_spread",
        "_was_idle",
        "budget",
        "used_s",
    )

    def __init__(self, budget: TimeBudget, fair_queue: _FairQueue) -> None:
        self.budget = budget
        # A new client starts level with the busy ones. With credit, a storm of new connections
        # would starve them.
        self.used_s = fair_queue.average_s
        self._fair_queue = fair_queue
        self._spread = fair_queue.new_spread()
        self._jobs: deque[tuple[Job, bool]] = deque()
        # Only the first job that begins new work is in ``_jobs``. The others wait here.
        self._new_jobs: deque[Job] = deque()
        # True while the share is in the fair queue, or one of its jobs runs.
        self._queued = False
        # False if the share still had jobs after its last turn.
        self._was_idle = True

    def run(self, job: Job) -> None:
        """Run a job now if the budget allows it, and otherwise in a round."""
        if not self.budget.enter():
            self.queue(job)
            return
        try:
            job()
        finally:
            self.budget.leave()

    def run_soon(self, job: Job, expected_s: float = 0.0) -> None:
        """Run a job as ``run`` does, but never within this call. See ``queue`` for the time."""
        if self.budget.behind:
            self.queue(job, expected_s=expected_s)
        else:
            asyncio.get_running_loop().call_soon(self.run, job)

    def queue(self, job: Job, *, new: bool = False, expected_s: float = 0.0) -> None:
        """Run a job in a round. Jobs that begin ``new`` work run in their order, and take turns
        with the other jobs, so that requests in progress finish before many more begin.

        ``expected_s`` is the time that the job and the work that it begins will need. An idle
        client waits as if it had used about that time already. The work then runs without waiting
        for all other clients at each step, while its objects are still in the processor's caches.
        Estimate generously: work that needs more than half of the time may have to wait again.
        """
        if new:
            self._new_jobs.append(job)
        if not new or len(self._new_jobs) == 1:
            self._jobs.append((job, new))
        if not self._queued:
            self._queued = True
            self._fair_queue.push(self, self._spread * min(expected_s, _EXPECTED_S_MAX))
            self.budget.fall_behind()

    @property
    def has_jobs(self) -> bool:
        """True if a job is waiting."""
        return bool(self._jobs)

    def take_job(self) -> Job:
        """Remove and return the next job. Called only by ``TimeBudget``."""
        job, new = self._jobs.popleft()
        if new:
            self._new_jobs.popleft()
            if self._new_jobs:
                self._jobs.append((self._new_jobs[0], True))
        return job

    def turn_ended(self, took_s: float, *, is_single: bool) -> None:
        """Charge the time of the jobs that ``take_job`` returned. ``is_single`` means that no job
        waited for another. Called only by ``TimeBudget``."""
        self._queued = self.has_jobs
        stays_busy = self._queued and not self._was_idle
        self.used_s += _SINGLE_JOB_PART * took_s if is_single and not stays_busy else took_s
        self._was_idle = not self._queued
        if self._queued:
            self._fair_queue.push(self)
