"""The requests whose senders have gone away before the response. This module does no I/O."""

from collections import OrderedDict

from millstream_server.logs.ingestion.stored_requests import REMEMBERED_MS

#: A loss takes about 1 KB. Forgetting one can only cause a duplicate.
LOSSES_MAX = 4096


class LostResponses[Request]:
    """Hands each request out once, to the next request with the same key."""

    def __init__(self) -> None:
        # The key with the oldest last loss comes first. Each request has the time of its loss.
        self._losses: OrderedDict[bytes, list[tuple[Request, int]]] = OrderedDict()
        self._count = 0

    def __contains__(self, key: bytes) -> bool:
        """Return True if a loss is kept for the key, even if it has expired."""
        return key in self._losses

    def add(self, key: bytes, request: Request, now_ms: int) -> None:
        """Remember a loss."""
        if self._count >= LOSSES_MAX:
            _, oldest = self._losses.popitem(last=False)
            self._count -= len(oldest)
        self._losses.setdefault(key, []).append((request, now_ms))
        self._losses.move_to_end(key)
        self._count += 1

    def take(self, key: bytes, now_ms: int) -> Request | None:
        """Remove the newest loss of a kept key, and return its request unless it has expired."""
        losses = self._losses[key]
        request, lost_ms = losses.pop()
        self._count -= 1
        if not losses:
            del self._losses[key]
        return request if now_ms - lost_ms < REMEMBERED_MS else None
