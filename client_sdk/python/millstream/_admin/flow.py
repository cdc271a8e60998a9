"""Admin calls as generators, which yield RPCs and get the responses.

``cluster``, ``topics``, ``replicas``, ``groups`` and ``logs`` hold these flows. The blocking and
the asyncio client run the same ones and differ only in how they wait.
"""

import itertools
from collections.abc import Callable, Generator, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, TypeVar

from millstream._client import methods
from millstream._client.cluster import ClusterChange
from millstream._client.methods import Method
from millstream._errors import MillstreamError, UnknownSessionError
from millstream.v1 import metadata_service_pb2 as metadata

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Ask:
    """Make this call: to ``address``, to the coordinator of ``group_id``, or to any broker."""

    method: Method[Any, Any]
    request: Any
    address: str | None = None
    group_id: str | None = None


@dataclass(frozen=True, slots=True)
class Pause:
    """Wait for ``delay_ms``."""

    delay_ms: int


# After an Ask the flow is sent the response, or its MillstreamError is thrown; after a Pause, None.
Flow = Generator[Ask | Pause, Any, T]


@dataclass(slots=True)
class RequestSession:
    """Numbers metadata writes, so that each takes effect only once, even if it is retried."""

    session_id: int = 0
    _numbers: Any = field(default_factory=lambda: itertools.count(1))

    def on_cluster_change(self, change: ClusterChange) -> None:
        """Drop the session after a restore, which may issue its id to another client. The cluster
        would then answer this client's writes with the other client's stored responses."""
        if change.restored:
            self.session_id = 0

    def write(
        self, method: Method[Any, Any], make: Callable[[metadata.RequestId], Any]
    ) -> Flow[Any]:
        """Make a write with a new request id; opens a session if there is none."""
        for _ in range(2):
            if not self.session_id:
                opened = yield Ask(
                    methods.OPEN_REQUEST_SESSION, metadata.OpenRequestSessionRequest()
                )
                self.session_id = opened.session_id
                self._numbers = itertools.count(1)
            request_id = metadata.RequestId(
                session_id=self.session_id, sequence=next(self._numbers)
            )
            try:
                return (yield Ask(method, make(request_id)))
            except UnknownSessionError:
                # The session has expired or was lost in a restore; the request was not executed.
                self.session_id = 0
        raise UnknownSessionError("the request session expired twice in a row")


def for_each(items: Iterable[Any], flow: Callable[[Any], Flow[T]]) -> Flow[list[T]]:
    """Run a flow for every item, even if some fail; then raise the first error, with all errors in
    ``failures``."""
    results: list[T] = []
    failures: dict[Any, MillstreamError] = {}
    for item in items:
        try:
            results.append((yield from flow(item)))
        except MillstreamError as error:
            failures[getattr(item, "name", item)] = error
    raise_failures(failures)
    return results


def raise_failures(failures: Mapping[Any, MillstreamError]) -> None:
    """Raise the first error, if there is one, with all errors in ``failures``."""
    for error in failures.values():
        error.failures = dict(failures)
        raise error
