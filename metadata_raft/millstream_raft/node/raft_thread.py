"""The thread that runs a voter. It may wait for the disk, which the event loop must not do."""

import queue
import threading
from collections.abc import Callable

from millstream_raft.interfaces import FailStop
from millstream_raft.node.raft_driver import Event, MessageArrived, Outcome, RaftDriver

#: Limit on the messages that wait for the thread. Further messages are dropped, and Raft sends them
#: again.
_INBOX_MESSAGES_MAX = 20_000


class _Stop:
    """Asks the thread to exit."""


class _Wake:
    """Asks the thread to check the queue of proposals."""


_Item = Event | _Stop | _Wake


class RaftThread:
    """Runs a ``RaftDriver``. The callbacks ``open_driver``, ``opened`` and ``post`` run on the
    thread. All methods are called on the event loop."""

    def __init__(
        self,
        name: str,
        open_driver: Callable[[], RaftDriver],
        opened: Callable[[RaftDriver | None, BaseException | None], None],
        post: Callable[[RaftDriver, list[Outcome]], None],
        fail_stop: FailStop,
    ) -> None:
        self._open_driver = open_driver
        self._opened = opened
        self._post = post
        self._fail_stop = fail_stop
        self._inbox: queue.SimpleQueue[_Item] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)

    def start(self) -> None:
        """Open the driver, then run it until ``stop``."""
        self._thread.start()

    def put(self, event: Event) -> None:
        """Pass an event to the thread."""
        if isinstance(event, MessageArrived) and self._inbox.qsize() > _INBOX_MESSAGES_MAX:
            return
        self._inbox.put(event)

    def wake(self) -> None:
        """Make the thread check the queue of proposals."""
        self._inbox.put(_Wake())

    def stop(self) -> None:
        """Make the thread close its driver and exit."""
        self._inbox.put(_Stop())

    def join(self) -> None:
        """Wait until the thread has exited."""
        self._thread.join()

    def _run(self) -> None:
        try:
            driver = self._open_driver()
        except BaseException as error:  # noqa: BLE001 - passed to the caller of ``start``
            self._opened(None, error)
            return
        self._opened(driver, None)
        try:
            self._serve(driver)
        except SystemExit:
            return  # a fail-stop that exits this thread instead of the process
        except Exception as error:  # noqa: BLE001 - without this thread the node does nothing
            self._fail_stop(f"the raft thread failed: {error!r}")

    def _serve(self, driver: RaftDriver) -> None:
        while True:
            events, stopping = self._take(driver.wait_ms())
            if stopping:
                self._post(driver, driver.close())
                return
            outcomes = driver.step(events)
            self._post(driver, outcomes)

    def _take(self, wait_ms: int) -> tuple[list[Event], bool]:
        """Wait for an event, then return all queued events and whether the thread should stop."""
        events: list[Event] = []
        try:
            item = self._inbox.get(timeout=wait_ms / 1000) if wait_ms else self._inbox.get_nowait()
            while True:
                if isinstance(item, _Stop):
                    return events, True
                if not isinstance(item, _Wake):
                    events.append(item)
                item = self._inbox.get_nowait()
        except queue.Empty:
            return events, False
