"""Tasks that work for a client. Each of their steps runs within the client's share of the time
budget, so a handler needs no code of its own to wait while the server is behind."""

import asyncio
from collections.abc import Callable, Coroutine, Generator, Sequence
from contextvars import Context, ContextVar, copy_context
from functools import partial
from typing import Any

from millstream.transport.tracebacks import release_traceback, without_tracebacks
from millstream_protocol.errors import ServiceError
from millstream_server.runtime.transport.time_budget import Share

_share: ContextVar[Share | None] = ContextVar("share", default=None)


def start_client_task[Result](
    share: Share,
    work: Coroutine[Any, Any, Result],
    loop: asyncio.AbstractEventLoop | None = None,
    expected_s: float = 0.0,
) -> asyncio.Task[Result]:
    """Run a new request of a client as a task. Passing the running loop saves a system call.
    ``Share.queue`` explains ``expected_s``."""
    context = copy_context()
    context.run(_share.set, share)
    loop = loop or asyncio.get_running_loop()
    metered = _MeteredCoroutine(share, work, new=True, expected_s=expected_s)
    return loop.create_task(metered, context=context)


def current_share() -> Share | None:
    """The share of the client that the calling task works for."""
    return _share.get()


def start_subtask[Result](work: Coroutine[Any, Any, Result]) -> asyncio.Task[Result]:
    """Start a task within the share of the calling task. If the caller works for no client, the
    new task is an ordinary one."""
    share = _share.get()
    return asyncio.get_running_loop().create_task(
        work if share is None else _MeteredCoroutine(share, work, new=False)
    )


async def results_of[Result](calls: Sequence[Coroutine[Any, Any, Result]]) -> list[Result]:
    """Run calls concurrently, within the client's share of the time budget. If any fail, the error
    of the first is raised after all have finished."""
    tasks = [start_subtask(call) for call in calls]
    outcomes = await asyncio.gather(*tasks, return_exceptions=True)
    for task, outcome in zip(tasks, outcomes, strict=True):
        if isinstance(outcome, ServiceError):
            release_traceback(task)
    return [task.result() for task in tasks]


def time_is_up() -> bool:
    """Return True if the calling task works for a client, and should await ``yield_time_slice``.
    A loop that never has to wait calls this, since a task cannot be interrupted."""
    share = _share.get()
    return share is not None and share.budget.time_is_up()


async def yield_time_slice(*, new: bool = False, expected_s: float = 0.0) -> None:
    """Let other work run before the calling task continues. ``Share.queue`` explains the
    arguments."""
    share = _share.get()
    await (asyncio.sleep(0) if share is None else _Turn(share, new=new, expected_s=expected_s))


class _Turn:
    """A future, in the sense of ``asyncio.isfuture``, that resumes its task from within a round of
    the time budget.

    An ``asyncio.Future`` would resume the task in the next event loop iteration, where the round
    could neither measure the step nor stop when the budget is used up.
    """

    __slots__ = (
        "_asyncio_future_blocking",
        "_callback",
        "_context",
        "_expected_s",
        "_new",
        "_share",
    )

    def __init__(self, share: Share, *, new: bool, expected_s: float = 0.0) -> None:
        self._asyncio_future_blocking = True
        self._share = share
        self._new = new
        self._expected_s = expected_s

    def __await__(self) -> Generator["_Turn"]:
        yield self

    def get_loop(self) -> asyncio.AbstractEventLoop:
        return asyncio.get_running_loop()

    def add_done_callback(self, callback: Callable[["_Turn"], object], *, context: Context) -> None:
        self._callback, self._context = callback, context
        if self._expected_s:
            # The expected time counts only for an idle client, so its current turn must end first.
            queue = partial(self._share.queue, new=self._new, expected_s=self._expected_s)
            self.get_loop().call_soon(queue, self._resume)
        else:
            self._share.queue(self._resume, new=self._new)

    def _resume(self) -> None:
        self._context.run(self._callback, self)

    def result(self) -> None:
        """A turn has no result."""

    def cancel(self, msg: object = None) -> bool:
        """Decline the cancellation, so that the task receives its ``CancelledError`` when the round
        resumes it."""
        return False


class _MeteredCoroutine[Result](Coroutine[Any, Any, Result]):
    """Runs a step of a coroutine if the budget allows it, and otherwise waits for a turn first.

    A task that is cancelled, usually because its client has disconnected, keeps no traceback.
    """

    __slots__ = ("_expected_s", "_has_turn", "_new", "_share", "_work")

    def __init__(
        self,
        share: Share,
        work: Coroutine[Any, Any, Result],
        *,
        new: bool,
        expected_s: float = 0.0,
    ) -> None:
        self._expected_s = expected_s
        self._share = share
        self._work = work
        self._new = new
        # True if a round resumes the task next.
        self._has_turn = False

    def send(self, value: None) -> Any:
        new, self._new = self._new, False
        try:
            if self._has_turn:
                awaited = self._work.send(None)
            elif (budget := self._share.budget).enter():
                try:
                    awaited = self._work.send(None)
                finally:
                    budget.leave()
            else:
                awaited = _Turn(self._share, new=new, expected_s=self._expected_s if new else 0.0)
        except asyncio.CancelledError as cancelled:
            without_tracebacks(cancelled)
            raise
        self._has_turn = type(awaited) is _Turn
        return awaited

    def throw(self, *error: Any) -> Any:
        try:
            awaited = self._work.throw(*error)
        except asyncio.CancelledError as cancelled:
            without_tracebacks(cancelled)
            raise
        finally:
            del error  # its traceback refers to this frame
        self._has_turn = type(awaited) is _Turn
        return awaited

    def close(self) -> None:
        self._work.close()

    def __await__(self) -> Generator[Any, None, Result]:
        raise TypeError("only a task can run a metered coroutine")
