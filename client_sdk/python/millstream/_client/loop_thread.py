"""Runs the asyncio client behind a blocking client, on an event loop in a dedicated thread.

A calling thread waits for its result on a queue, where a signal such as Ctrl-C interrupts it
immediately. The loop can ask the waiting thread to call application code. Listeners therefore run
in the thread that polls, and may use the client.
"""

import asyncio
import atexit
import contextlib
import functools
import inspect
import sys
import threading
import weakref
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import Future
from contextvars import ContextVar
from queue import Empty
from typing import Any, Concatenate, NamedTuple, Protocol

from millstream._client.clock import Real
from millstream._client.fork import fork_error, watch_forks
from millstream._errors import (
    ClientClosedError,
    ForkedError,
    InvalidRequestError,
    MillstreamError,
    UnsupportedError,
)
from millstream._threads import (
    BackgroundThread,
    SimpleQueue,
    UnsupportedPatchError,
    threads_are_greenlets,
)
from millstream.transport.event_loop import new_event_loop

# How long the tasks of a stopped loop may take to finish.
_END_S_MAX = 1.0
# Extra iterations of a stopped loop, so that calls woken by the close can return their results.
_LAST_TURNS = 20
# How often a blocked loop checks that the thread for which it waits is still alive.
_LOOK_S = 0.1
# How often a waiting thread wakes to run signal handlers. A signal does not wake the thread if it
# arrived just before the wait began, or was delivered to another thread.
SIGNALS_S = 0.25


class _CoroutineResult(NamedTuple):
    """The return value or exception of a coroutine."""

    value: Any
    error: BaseException | None


class _CallbackRequest(NamedTuple):
    """A function to call in the waiting thread, and the callback for its result."""

    function: Callable[[], Any]
    answer: Callable[[_CoroutineResult], object]
    # True if the loop is blocked until the function returns.
    loop_waits: bool


class _Job:
    """A coroutine that a thread waits for."""

    def __init__(self, coroutine: Coroutine[Any, Any, Any], undo: Callable[[], object]) -> None:
        self.messages: SimpleQueue[_CoroutineResult | _CallbackRequest] = SimpleQueue()
        self._coroutine = coroutine
        self._undo = undo
        self._task: asyncio.Task[None] | None = None
        # True once the thread has stopped waiting.
        self.left = False

    def begin(self) -> None:
        """Start the coroutine. Called on the loop."""
        self._task = asyncio.get_running_loop().create_task(self._run())

    async def _run(self) -> None:
        _job.set(self)
        # Do not keep the result in a variable: an error would form a cycle through its traceback.
        try:
            self.messages.put(_CoroutineResult(await self._coroutine, None))
        except asyncio.CancelledError:
            self.messages.put(_CoroutineResult(None, _closed()))
        except BaseException as error:  # noqa: BLE001 - raised in the waiting thread
            self.messages.put(_CoroutineResult(None, error))

    def next_message(self) -> _CoroutineResult | _CallbackRequest:
        """Wait for the loop. Called in the waiting thread."""
        while True:
            try:
                return self.messages.get(timeout=SIGNALS_S)
            except Empty:
                continue

    def abandon(self) -> None:
        """Cancel the job because its thread has stopped waiting. Called on the loop."""
        if self._task is None:
            self._coroutine.close()
        elif self._task.done():
            self._undo()
        else:
            self._task.cancel()
            # A task that is cancelled before it starts never closes its coroutine.
            self._task.add_done_callback(lambda _: self._coroutine.close())

    def refuse(self, error: BaseException) -> None:
        """Fail the job because the loop has stopped."""
        with contextlib.suppress(RuntimeError, ValueError):  # The coroutine cannot be closed.
            self._coroutine.close()
        self.messages.put(_CoroutineResult(None, error))


# The job that a coroutine belongs to.
_job: ContextVar[_Job] = ContextVar("job")


async def call_in_waiting_thread[T](function: Callable[[], T]) -> T:
    """Call a function in the thread that waits for this coroutine, and return its result.

    The coroutine must have been started by ``LoopThread.run``.
    """
    loop = asyncio.get_running_loop()
    answered: asyncio.Future[_CoroutineResult] = loop.create_future()

    def answer(result: _CoroutineResult) -> None:
        with contextlib.suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(_finish, answered, result)

    _job.get().messages.put(_CallbackRequest(function, answer, loop_waits=False))
    value: T = _value_of(await answered)
    return value


def call_while_loop_waits[T](function: Callable[[], T]) -> T:
    """Like ``call_in_waiting_thread``, but block the loop so the function can use its state."""
    job = _job.get()
    answers: SimpleQueue[_CoroutineResult] = SimpleQueue()
    job.messages.put(_CallbackRequest(function, answers.put, loop_waits=True))
    while True:
        try:
            value: T = _value_of(answers.get(timeout=_LOOK_S))
            return value
        except Empty:
            if job.left:
                raise asyncio.CancelledError from None


def _value_of(result: _CoroutineResult) -> Any:
    try:
        if result.error is not None:
            raise result.error
        return result.value
    finally:
        del result  # The error's traceback refers to this frame.


class LoopThread:
    """An event loop and its thread, which starts with the first call of ``run``."""

    NAME = "millstream"

    def __init__(self) -> None:
        self._start_locks: dict[bool, threading.RLock] = {}
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: BackgroundThread | None = None
        self._stopped: asyncio.Future[None] | None = None
        self._running = False
        self._ending = False
        # The id of the thread for which the loop is blocked.
        self._served: int | None = None
        self._waiting: set[_Job] = set()
        # The jobs whose threads have stopped waiting, each with the reason.
        self._left: dict[_Job, BaseException] = {}
        # The reason why no more coroutines can run, or None.
        self.refusal: MillstreamError | None = None
        # False if background work is in progress that no thread waits for.
        self.may_rest = True
        self._resting = False
        self._wakes: SimpleQueue[None] = SimpleQueue()
        watch_forks(self)
        _loops.add(self)

    def start(self) -> None:
        """Start the thread now, because an exiting program cannot start threads."""
        if self._loop is None:
            self._start()

    @property
    def is_running(self) -> bool:
        """True from the start of the thread until its loop has stopped."""
        return self._running

    @property
    def is_own_thread(self) -> bool:
        """True if the caller runs on the loop."""
        return self._thread is not None and self._thread.is_current

    def rest(self) -> None:
        """Block the loop until the next call, because the program is exiting.

        Its tasks would otherwise run while the interpreter destroys the objects that they use.
        """
        if not self._running or self._waiting or self.refusal or not self.may_rest:
            return
        rests: SimpleQueue[None] = SimpleQueue()

        def block() -> None:
            rests.put(None)
            self._wakes.get()

        self._resting = True
        assert self._loop is not None
        with contextlib.suppress(Empty, RuntimeError):
            self._loop.call_soon_threadsafe(block)
            rests.get(timeout=_LOOK_S)

    def end_with(self, owner: object) -> None:
        """Stop the loop when the owner is garbage collected."""
        weakref.finalize(owner, self.stop, 0).atexit = False

    def on_fork(self) -> None:
        """Reject all calls in a forked child. The loop and its sockets belong to the parent."""
        if self._loop is None:
            return
        self.refusal = fork_error()
        if self._thread is not None and self._thread.is_greenlet:
            # The thread has survived the fork, and would consume the wake-ups of the parent's loop.
            with contextlib.suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(threading.Event().wait)

    def run[T](
        self, coroutine: Coroutine[Any, Any, T], undo: Callable[[], object] = lambda: None
    ) -> T:
        """Run a coroutine on the loop, and return its result or raise its error.

        If an exception such as KeyboardInterrupt interrupts the wait, the coroutine is cancelled.
        If it has already finished, its result is dropped, and ``undo`` is called on the loop.
        """
        job = _Job(coroutine, undo)
        try:
            if self._left:
                self._abandon_left()
            self._waiting.add(job)
            if self._is_current:
                raise InvalidRequestError(
                    "a blocking client cannot be called from its own deserializers or log handlers"
                )
            self._call_soon(job.begin)
            while isinstance(message := job.next_message(), _CallbackRequest):
                self._answer(message)
            self._waiting.discard(job)
            if message.error is None:
                # Make no more calls from here on, because an interrupt would lose the result.
                value: T = message.value
                return value
        except BaseException as error:
            # If a second interrupt arrives immediately, the next call finishes the cleanup.
            self._left[job] = error
            job.left = True
            self._abandon_left()
            raise
        try:
            raise message.error
        finally:
            del message  # The error's traceback refers to this frame.

    def submit[T](self, coroutine: Coroutine[Any, Any, T]) -> "Future[T]":
        """Start a coroutine on the loop, without waiting for its result."""
        try:
            self._call_soon(lambda: None)
            assert self._loop is not None
            return asyncio.run_coroutine_threadsafe(coroutine, self._loop)
        except BaseException:
            coroutine.close()
            raise

    def _abandon_left(self) -> None:
        """Cancel the jobs whose threads have stopped waiting."""
        for job, error in tuple(self._left.items()):
            try:
                if self._loop is None:
                    job.refuse(error)
                else:
                    self._call_soon(job.abandon)
            except MillstreamError:
                job.refuse(error)
            self._waiting.discard(job)
            self._left.pop(job, None)

    def call[T](self, function: Callable[[], T]) -> T:
        """Call a function on the loop, or in the calling thread if there is no loop."""
        if self._is_current:
            return function()
        if not self._running:
            with self._starting:
                if not self._running:
                    return function()

        async def run() -> T:
            return function()

        return self.run(run())

    def call_soon(self, function: Callable[[], object]) -> None:
        """Schedule a function on the loop without waiting. Does nothing if the loop has stopped."""
        try:
            self._call_soon(function)
        except MillstreamError:
            return

    def _call_soon(self, function: Callable[[], object]) -> None:
        if self.refusal is not None:
            raise type(self.refusal)(
                self.refusal.message
            )  # A new error, because it will refer to the raising frames.
        if sys.is_finalizing():  # as in a ``__del__`` method: other threads never run again
            raise ClientClosedError("Python is exiting; close the client before the program exits")
        if self._loop is None:
            self._start()
        assert self._loop is not None
        try:
            self._loop.call_soon_threadsafe(function)
        except RuntimeError:  # the loop was closed just now
            raise _closed() from None
        if self._resting:
            self._go_on()

    def _go_on(self) -> None:
        if self._resting:
            self._resting = False
            self._wakes.put(None)

    @property
    def _starting(self) -> "threading.RLock":
        """The lock for the start. It is reentrant, because a signal handler may use the client.

        A lock from before gevent's patch would not exclude greenlets, so they get their own.
        """
        return self._start_locks.setdefault(threads_are_greenlets(), threading.RLock())

    def _start(self) -> None:
        with self._starting:
            if self._loop is None:
                loop = new_event_loop()
                with contextlib.suppress(AttributeError):  # uvloop's own clock advances regardless.
                    loop.time = Real.monotonic  # type: ignore[method-assign]
                self._stopped = loop.create_future()
                self._thread = BackgroundThread(
                    functools.partial(self._serve, loop, self._stopped), self.NAME
                )
                try:
                    self._thread.start()
                except UnsupportedPatchError as error:
                    loop.close()
                    raise UnsupportedError(str(error)) from None
                except BaseException:
                    loop.close()
                    raise
                self._loop, self._running = loop, True

    def _serve(self, loop: asyncio.AbstractEventLoop, stopped: "asyncio.Future[None]") -> None:
        try:
            loop.run_until_complete(stopped)
        finally:
            error = self.refusal = self.refusal or _closed()
            for _ in range(_LAST_TURNS):
                loop.run_until_complete(asyncio.sleep(0))
            tasks = asyncio.all_tasks(loop)
            for task in tasks:
                task.cancel()
            if tasks:
                loop.run_until_complete(asyncio.wait(tasks, timeout=_END_S_MAX))
            loop.run_until_complete(loop.shutdown_asyncgens())
            loop.close()
            self._running = False
            for job in tuple(self._waiting):
                job.refuse(error)

    def _answer(self, question: _CallbackRequest) -> None:
        if question.loop_waits:
            self._served = threading.get_ident()
        try:
            result = _CoroutineResult(question.function(), None)
        except Exception as error:  # noqa: BLE001 - whatever the application raises
            result = _CoroutineResult(None, error)
        finally:
            self._served = None
        question.answer(result)

    def begin(self, starting: Coroutine[Any, Any, None]) -> None:
        """Run the client's ``start``, and stop the loop if it fails."""
        try:
            self.run(starting)
        except BaseException:
            self.stop()
            raise

    def end(
        self,
        closing: Coroutine[Any, Any, None],
        wait_for_first: Callable[[], Coroutine[Any, Any, None]] | None = None,
    ) -> None:
        """Run the client's ``close``, and then stop the loop.

        Only the first call does this. While it is in progress, other calls run ``wait_for_first``.
        A call on the loop itself, such as from a finalizer, does not wait.
        """
        if self._ending:
            closing.close()
            if wait_for_first is not None and self._running:
                # The first call has finished just now, or this thread must not wait.
                with contextlib.suppress(MillstreamError):
                    self.run(wait_for_first())
            return
        self._ending = True
        if self._loop is not None and self.is_own_thread:
            task = self._loop.create_task(closing)
            task.add_done_callback(lambda _: self.stop())
            return
        try:
            self.run(closing)
        except MillstreamError:
            pass  # closed already, perhaps just now by another thread
        finally:
            self.stop()

    def stop(self, wait_s: float = 2 * _END_S_MAX) -> None:
        """Stop the loop and wait for it.

        Pending calls fail with ClientClosedError. It is safe to call this more than once.
        """
        forked = isinstance(self.refusal, ForkedError)
        self.refusal = self.refusal or _closed()
        if self._loop is None or self._thread is None or self._stopped is None or forked:
            return
        with contextlib.suppress(RuntimeError):  # the loop is closed already
            self._loop.call_soon_threadsafe(_finish, self._stopped, None)
            self._go_on()
        if not (self._is_current or sys.is_finalizing()):
            self._thread.join(wait_s)

    @property
    def _is_current(self) -> bool:
        """True if the caller runs on the loop, or in the thread for which the loop is blocked."""
        return self.is_own_thread or self._served == threading.get_ident()


_loops: "weakref.WeakSet[LoopThread]" = weakref.WeakSet()


def _rest_at_exit() -> None:
    for loop_thread in list(_loops):
        loop_thread.rest()


atexit.register(_rest_at_exit)


def _finish[T](future: "asyncio.Future[T]", value: T) -> None:
    if not future.done():
        future.set_result(value)


def _closed() -> ClientClosedError:
    return ClientClosedError("the client is closed")


class BlockingClient(Protocol):
    """The attributes of a blocking client that its generated methods use."""

    _thread: LoopThread
    _client: Any


def blocking[**P, T](
    method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]],
    undo: Callable[[Any], object] = lambda _: None,
) -> Callable[Concatenate[Any, P], T]:
    """Wrap an asyncio client's method as a blocking method. See ``LoopThread.run`` for ``undo``."""

    @functools.wraps(method)
    def call(self: BlockingClient, /, *args: P.args, **options: P.kwargs) -> T:
        client = self._client
        given = method(client, *map(_read, args), **options)  # type: ignore[arg-type]
        return self._thread.run(given, lambda: undo(client))

    return _renamed(call)


def on_loop[**P, T](method: Callable[Concatenate[Any, P], T]) -> Callable[Concatenate[Any, P], T]:
    """Wrap a synchronous method of an asyncio client so that it runs on the loop."""

    @functools.wraps(method)
    def call(self: BlockingClient, /, *args: P.args, **options: P.kwargs) -> T:
        given = [*map(_read, args)]
        return self._thread.call(
            lambda: method(self._client, *given, **options)  # type: ignore[arg-type]
        )

    return _renamed(call)


def _read(argument: object) -> object:
    """Consume an iterator in the calling thread, because it may make blocking client calls."""
    return list(argument) if isinstance(argument, Iterator) else argument


def _renamed[**P, T](call: Callable[P, T]) -> Callable[P, T]:
    call.__qualname__ = call.__qualname__.removeprefix("Async")
    # Mock libraries would treat the wrapper like the wrapped function, which is asynchronous.
    call.__signature__ = inspect.signature(call)  # type: ignore[attr-defined]
    del call.__wrapped__  # type: ignore[attr-defined]
    return call
