"""Keeps track of the streams that clients have open, so that a stopping broker can end them."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.resources.counters import BrokerCounters


class OpenStreams:
    """The tasks that serve streams. Use it on the event loop."""

    def __init__(self, counters: BrokerCounters) -> None:
        self._counters = counters
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._stopping = False

    def end_all(self) -> None:
        """End the open streams with NODE_SHUTTING_DOWN, and reject new ones."""
        self._stopping = True
        for task in tuple(self._tasks):
            task.cancel()

    @contextmanager
    def opened(self, api: str) -> Iterator[None]:
        """Count an open stream, and turn its cancellation by ``end_all`` into an error."""
        if self._stopping:
            raise ServiceError(Reason.NODE_SHUTTING_DOWN, "the broker is stopping")
        task = asyncio.current_task()
        assert task is not None
        self._tasks[task] = None
        self._counters.stream_opened(api)
        try:
            yield
        except asyncio.CancelledError:
            if not self._stopping:
                raise
            task.uncancel()
            raise ServiceError(Reason.NODE_SHUTTING_DOWN, "the broker is stopping") from None
        finally:
            self._tasks.pop(task, None)
            self._counters.stream_closed(api)
