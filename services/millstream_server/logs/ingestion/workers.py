"""A broker's conversion workers. They share neither a queue nor a priority with the search workers,
so searches cannot starve ingestion."""

import pickle
from collections.abc import Callable
from typing import TypeVar

from millstream_server.runtime.system.worker_pool import WorkerPool

_MODULE = "millstream_server.logs.ingestion.worker"

_Result = TypeVar("_Result")


class ConversionWorkers(WorkerPool):
    """Calls pure functions on at most ``count`` processes."""

    def __init__(self, count: int) -> None:
        super().__init__("conversion", _MODULE, count, niceness=0)

    async def run(self, function: Callable[..., _Result], *arguments: object) -> _Result:
        """Call a function that its module defines, and that does not raise. Raises ServiceError."""
        pickled = await self.submit(pickle.dumps((function, arguments)))
        result: _Result = pickle.loads(pickled)
        return result
