"""Orders the scans that wait for one leader. No I/O.

Each kind of scan has its own share of the calls, so none can starve another:

- The new records of a round, which are few, are scanned in the order of their arrival.
- Stored records and backlogs are scanned newest first, so short windows become complete first.
- Slow queries take turns.
"""

from collections import Counter
from heapq import heappop, heappush
from itertools import count
from typing import Literal

from millstream_server.logs.queries.standing.reading.reader import Reader
from millstream_server.logs.queries.standing.reading.scans import Scan

_Kind = Literal["new", "stored", "slow"]
_CALLS_MAX: dict[_Kind, int] = {"new": 32, "stored": 2, "slow": 1}
_Heap = list[tuple[int, int, Scan]]


class ScanQueue:
    """The waiting and the running scans of one leader."""

    def __init__(self) -> None:
        # The heaps of one kind take turns. Only slow queries have their own.
        self._heaps: dict[_Kind, dict[Reader | None, _Heap]] = {kind: {} for kind in _CALLS_MAX}
        self._running: dict[Scan, _Kind] = {}
        self._calls: Counter[_Kind] = Counter()
        self._numbers = count()

    def add(self, scan: Scan) -> None:
        """Add a waiting scan."""
        is_new = scan.chunk.is_new and not scan.is_rest
        kind: _Kind = "slow" if scan.is_slow else "new" if is_new else "stored"
        heap = self._heaps[kind].setdefault(scan.readers[0] if scan.is_slow else None, [])
        heappush(heap, (0 if kind == "new" else -scan.chunk.bound_ms, next(self._numbers), scan))

    def start(self) -> Scan | None:
        """Return a scan that may start now."""
        for kind, heaps in self._heaps.items():
            if heaps and self._calls[kind] < _CALLS_MAX[kind]:
                owner = next(iter(heaps))
                heap = heaps.pop(owner)
                scan = heappop(heap)[-1]
                if heap:
                    heaps[owner] = heap
                self._running[scan] = kind
                self._calls[kind] += 1
                return scan
        return None

    def finish(self, scan: Scan) -> None:
        """Note that the call for a scan has returned."""
        self._calls[self._running.pop(scan)] -= 1
