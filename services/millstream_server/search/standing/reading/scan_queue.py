"""Orders the scans that wait for one leader. No I/O.

Each kind of scan has its own share of the calls, so none can starve another:

- The new records of a round, which are few, are scanned in the order of their arrival.
- Stored records and backlogs are scanned newest first, so short windows become complete first.
  Preferred queries go ahead, because a few queries load much faster than all of them.
- Slow queries take turns.
- Archived records are scanned newest first. An outage of the archive blocks only their calls.
- Surveys run in the order of their arrival.
"""

from collections import Counter
from heapq import heappop, heappush
from itertools import count

from millstream_server.search.standing.reading.reader import QueryReader
from millstream_server.search.standing.reading.scans import Kind, SharedScan

_CALLS_MAX: dict[Kind, int] = {"new": 32, "stored": 3, "slow": 1, "archived": 4, "survey": 4}
_Heap = list[tuple[bool, int, int, SharedScan]]


class ScanQueue:
    """The waiting and the running scans of one leader."""

    def __init__(self) -> None:
        # The heaps of one kind take turns. Only slow queries have their own.
        self._heaps: dict[Kind, dict[QueryReader | None, _Heap]] = {kind: {} for kind in _CALLS_MAX}
        self._running: dict[SharedScan, Kind] = {}
        self._calls: Counter[Kind] = Counter()
        self._numbers = count()

    def add(self, scan: SharedScan) -> None:
        """Add a waiting scan."""
        kind: Kind = "stored" if scan.kind == "preferred" else scan.kind
        heap = self._heaps[kind].setdefault(scan.readers[0] if kind == "slow" else None, [])
        age = 0 if kind in ("new", "survey") else -scan.chunk.bound_ms
        heappush(heap, (scan.kind != "preferred", age, next(self._numbers), scan))

    def take_stored(self) -> list[SharedScan]:
        """Remove and return the waiting scans of stored records."""
        return [entry[-1] for entry in sorted(self._heaps["stored"].pop(None, []))]

    def start(self) -> SharedScan | None:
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

    def finish(self, scan: SharedScan) -> None:
        """Note that the call for a scan has returned."""
        self._calls[self._running.pop(scan)] -= 1
