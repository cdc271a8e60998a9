"""The code that all workers of a simulated queue share."""

from collections.abc import Callable
from copy import deepcopy
from typing import Any

from tests.checker.queues.history import Call, QueueHistory
from tests.checker.queues.tap import TappedChannel
from tests.checker.queues.verdict import Finding
from tests.simulation.world.clients import opener
from tests.simulation.world.members import RestartedProgram
from tests.simulation.world.plan import Plan
from tests.simulation.world.process import Process
from tests.simulation.world.world import World

GROUP = "workers"
_RESTART_S = 0.3


class Worker(RestartedProgram):
    """A worker whose calls go into the queue's history."""

    def __init__(self, world: World, history: QueueHistory, number: int, plan: Plan) -> None:
        assert plan.queue is not None
        super().__init__(world, f"worker{number}")
        self.history = history
        self.topic = plan.topics[0].name
        # How long a lock lasts at the start of the schedule.
        self.lock_s = plan.queue.lock_duration_ms / 1000
        self.has_faults = bool(plan.faults)
        # The violations that only the worker's own program can see.
        self.findings: list[Finding] = []

    def open_channel(self, process: Process, address: str, options: Any) -> TappedChannel:
        """Open a channel for the SDK."""
        return TappedChannel(opener(self.world, process)(address, options), self._note_request)

    def _note_request(self, request: Any) -> Callable[[Any], None]:
        call = Call(deepcopy(request), self.world.loop.now)
        self.history.calls.append(call)

        def note_response(response: Any) -> None:
            call.response, call.received_s = response, self.world.loop.now

        return note_response

    def slow_job_s(self, process: Process) -> float:
        """Draw the duration of a slow job."""
        return process.random.uniform(1.2, 2.5) * self.lock_s

    def die_of_job(self, process: Process) -> None:
        """Kill the worker, as a job does that exhausts its memory. A supervisor restarts it."""
        self.world.count("workers_killed_by_jobs")
        process.on_death(lambda: self.world.loop.call_in(_RESTART_S, self.start_again))
        process.call_soon(process.kill)
