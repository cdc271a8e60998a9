"""Divides the rows of a row group into slices by service and time. No I/O.

The slice of a row is not stored, because it follows from the row's ``service`` and timestamp.
"""

import heapq
from collections import Counter
from collections.abc import Sequence

import msgspec
import numpy as np

from millstream_server.logs.columns.cells import IRREGULAR, as_readings
from millstream_server.logs.columns.table import Cells, Integers

# Each slice adds a count for most values of its service.
_SLICES_MAX = 32
_SERVICES_MAX = 16
# Fewer rows are parsed in about the time that the bulk parser needs to start.
_SERVICE_ROWS_MIN = 250
_DIVIDED_ROWS_MIN = 128
# Most borders should divide the rows evenly. The exact value is arbitrary.
_ROWS_WEIGHT = 3


class SlicePlan(msgspec.Struct, frozen=True, array_like=True):
    """The borders of the slices."""

    #: The services with slices of their own. All other rows count as one further service.
    services: list[str]
    #: For each service, the first timestamp of each slice but the first.
    borders_ms: list[list[int]]

    @classmethod
    def of(cls, services: Cells, sort_ms: Integers) -> "SlicePlan":
        """Return the plan for some rows."""
        sizes: Counter[str] = Counter()
        for name, size in zip(_names(services), np.bincount(services.codes).tolist(), strict=False):
            if name is not None:
                sizes[name] += size
        own = [name for name, size in sizes.most_common(_SERVICES_MAX) if size >= _SERVICE_ROWS_MIN]
        numbers = _service_numbers(own, services)
        times_ms = [np.sort(sort_ms[numbers == number]) for number in range(len(own) + 1)]
        return cls(own, _borders(times_ms))

    @property
    def slice_services(self) -> Integers:
        """The number of each slice's service."""
        return np.arange(len(self.borders_ms)).repeat([len(own) + 1 for own in self.borders_ms])

    def slices_of(self, services: Cells, sort_ms: Integers) -> Integers:
        """Return the slice of each row."""
        numbers = _service_numbers(self.services, services)
        slices = self.slice_services.searchsorted(np.arange(len(self.borders_ms))).take(numbers)
        for number, borders_ms in enumerate(self.borders_ms):
            if borders_ms:
                rows = np.flatnonzero(numbers == number)
                slices[rows] += np.searchsorted(borders_ms, sort_ms[rows], "right")
        return slices


def _names(services: Cells) -> list[str | None]:
    return [None if cell is IRREGULAR else as_readings(cell).value for cell in services.distinct]


def _service_numbers(own: Sequence[str | None], services: Cells) -> Integers:
    numbers = {name: number for number, name in enumerate(own)}
    return np.array([numbers.get(name, len(own)) for name in _names(services)]).take(services.codes)


def _borders(times_ms: Sequence[Integers]) -> list[list[int]]:
    """Choose the borders for the sorted timestamps of each service.

    A search parses the slice in which its time range begins. The expected cost of a slice is thus
    its rows times its width, and each border lowers the sum of these costs as far as it can. The
    *width* is a share of the row group's duration plus a share of its rows, because a search may
    begin at any time, but people also zoom in on a burst.
    """
    all_ms = np.sort(np.concatenate(times_ms))
    duration_ms = max(1.0, float(all_ms[-1]) - float(all_ms[0]))
    positions = [
        (own - float(all_ms[0])) / duration_ms
        + _ROWS_WEIGHT * all_ms.searchsorted(own) / len(all_ms)
        for own in times_ms
    ]
    candidates: list[tuple[float, int, int, int, int]] = []

    def offer(service: int, start: int, end: int) -> None:
        own = positions[service][start:end]
        if len(own) >= _DIVIDED_ROWS_MIN and own[0] < own[-1]:
            cuts = np.flatnonzero(np.diff(own)) + 1
            costs = cuts * (own[cuts - 1] - own[0]) + (len(own) - cuts) * (own[-1] - own[cuts])
            change = costs.min() - len(own) * (own[-1] - own[0])
            heapq.heappush(candidates, (change, service, start, start + cuts[costs.argmin()], end))

    for service, own in enumerate(times_ms):
        offer(service, 0, len(own))
    borders_ms: list[list[int]] = [[] for _ in times_ms]
    for _ in range(_SLICES_MAX - len(times_ms)):
        if candidates:
            _, service, start, cut, end = heapq.heappop(candidates)
            borders_ms[service].append(times_ms[service].item(cut))
            offer(service, start, cut)
            offer(service, cut, end)
    return list(map(sorted, borders_ms))
