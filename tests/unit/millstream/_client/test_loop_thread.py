"""An event loop in its own thread, and the threads that wait for it."""

import asyncio
import os
import signal
import threading
from collections.abc import Iterator

import pytest

from millstream._client import loop_thread
from millstream._client.loop_thread import (
    LoopThread,
    call_in_waiting_thread,
    call_while_loop_waits,
)
from millstream._errors import ClientClosedError, ForkedError, InvalidRequestError
from tests.fakes.event_loops import LOOPS


@pytest.fixture(params=list(LOOPS))
def loop(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[LoopThread]:
    monkeypatch.setattr(loop_thread, "new_event_loop", LOOPS[request.param])
    thread = LoopThread()
    yield thread
    thread.stop()


async def name_of_thread() -> str:
    return threading.current_thread().name


async def fail() -> None:
    raise LookupError("from the loop")


def test_results_and_errors_reach_the_caller(loop: LoopThread) -> None:
    assert loop.run(name_of_thread()) == "millstream"
    with pytest.raises(LookupError, match="from the loop"):
        loop.run(fail())
    assert loop.call(lambda: threading.current_thread().name) == "millstream"


def test_an_interrupt_cancels_what_the_thread_waited_for(loop: LoopThread) -> None:
    cancelled = threading.Event()

    async def wait() -> None:
        main = threading.main_thread().ident
        assert main is not None
        signal.pthread_kill(main, signal.SIGINT)
        try:
            await asyncio.sleep(60)
        finally:
            cancelled.set()

    with pytest.raises(KeyboardInterrupt):
        loop.run(wait())
    assert cancelled.wait(10)
    assert loop.run(name_of_thread()) == "millstream"


def test_a_signal_that_another_thread_takes_ends_the_wait_too(loop: LoopThread) -> None:
    slept = threading.Event()

    async def wait() -> None:
        await asyncio.sleep(0.1)  # until the caller sleeps
        signal.pthread_kill(threading.get_ident(), signal.SIGINT)
        await asyncio.sleep(20)
        slept.set()

    with pytest.raises(KeyboardInterrupt):
        loop.run(wait())
    assert not slept.is_set()


def test_a_result_that_an_interrupt_kept_from_the_caller_is_undone(loop: LoopThread) -> None:
    finished, undone = threading.Event(), threading.Event()

    def interrupt() -> None:
        finished.wait(10)
        raise KeyboardInterrupt

    async def finish() -> str:
        asked = asyncio.create_task(call_in_waiting_thread(interrupt))
        await asyncio.sleep(0)
        asked.cancel()
        asyncio.get_running_loop().call_soon(finished.set)  # when this task is done
        return "result"

    with pytest.raises(KeyboardInterrupt):
        loop.run(finish(), undone.set)
    assert undone.wait(10)


def test_functions_of_the_application_run_in_the_waiting_thread(loop: LoopThread) -> None:
    async def ask() -> tuple[str, str]:
        # The function may use the client, which calls back into the loop.
        inner = await call_in_waiting_thread(lambda: loop.run(name_of_thread()))
        return inner, await call_in_waiting_thread(lambda: threading.current_thread().name)

    assert loop.run(ask()) == ("millstream", threading.current_thread().name)

    async def ask_for_failure() -> None:
        await call_in_waiting_thread(lambda: {}["missing"])

    with pytest.raises(KeyError, match="missing"):
        loop.run(ask_for_failure())


def test_the_loop_does_not_wait_for_itself(loop: LoopThread) -> None:
    async def misuse() -> str:
        assert loop.call(lambda: "at once") == "at once"
        return loop.run(name_of_thread())

    with pytest.raises(InvalidRequestError, match="cannot be called from its own"):
        loop.run(misuse())


def test_stopping_ends_every_wait(loop: LoopThread) -> None:
    waiting = threading.Event()
    errors: list[Exception] = []

    async def wait() -> None:
        waiting.set()
        await asyncio.sleep(60)

    def wait_in_thread() -> None:
        try:
            loop.run(wait())
        except ClientClosedError as error:
            errors.append(error)

    thread = threading.Thread(target=wait_in_thread)
    thread.start()
    assert waiting.wait(10)
    stopping = [threading.Thread(target=loop.stop) for _ in range(2)]
    for one in stopping:
        one.start()
    for one in [*stopping, thread]:
        one.join(10)
    assert len(errors) == 1
    with pytest.raises(ClientClosedError):
        loop.run(name_of_thread())
    assert loop.call(lambda: threading.current_thread()) is threading.current_thread()


@pytest.mark.slow
def test_a_forked_child_is_told_to_make_a_new_client(loop: LoopThread) -> None:
    loop.run(name_of_thread())
    child = os.fork()
    if child == 0:  # pragma: no cover
        status = 1
        try:
            loop.run(name_of_thread())
        except ForkedError:
            loop.stop()
            status = 0
        finally:
            os._exit(status)
    assert os.waitpid(child, 0)[1] == 0
    assert loop.run(name_of_thread()) == "millstream"


def test_a_function_may_use_what_belongs_to_the_loop_while_that_stands_still(
    loop: LoopThread,
) -> None:
    async def ask(function):
        return call_while_loop_waits(function)

    def use() -> str:
        assert loop.call(lambda: threading.current_thread().name) == main
        with pytest.raises(InvalidRequestError, match="cannot be called from"):
            loop.run(name_of_thread())
        return threading.current_thread().name

    main = threading.current_thread().name
    assert loop.run(ask(use)) == main
    with pytest.raises(KeyError):
        loop.run(ask(lambda: {}["missing"]))

    def interrupt() -> None:
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        loop.run(ask(interrupt))
    assert loop.run(name_of_thread()) == "millstream"


def test_a_listener_may_raise_whatever_it_likes(loop: LoopThread) -> None:
    async def ask() -> None:
        await call_in_waiting_thread(lambda: next(iter(())))

    with pytest.raises(RuntimeError):  # Python converts StopIteration to this error
        loop.run(ask())


def test_only_the_first_close_closes(loop: LoopThread) -> None:
    ended: list[str] = []

    async def close(name: str) -> None:
        await call_in_waiting_thread(lambda: loop.end(close("second")))
        ended.append(name)

    loop.end(close("first"))
    assert ended == ["first"]


def test_the_loop_ends_with_its_owner(loop: LoopThread) -> None:
    class Owner:
        pass

    owner = Owner()
    loop.end_with(owner)
    loop.run(name_of_thread())
    del owner
    with pytest.raises(ClientClosedError):
        loop.run(asyncio.sleep(60))


@pytest.mark.slow
def test_a_loop_that_did_not_start_before_a_fork_starts_in_the_child(loop: LoopThread) -> None:
    child = os.fork()
    if child == 0:  # pragma: no cover
        status = 1
        try:
            status = int(loop.run(name_of_thread()) != "millstream")
        finally:
            os._exit(status)
    assert os.waitpid(child, 0)[1] == 0
