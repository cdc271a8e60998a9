"""Frees the records of earlier polls at the pace at which new records are created.

Python starts a garbage collection once it has created 2,000 containers more than it has freed, and
glibc returns memory to the kernel when much of it is free. Without this module, each poll would
create thousands of records, and the application would then free them all at once. If an old record
is freed for each new record, both counts stay level, and no setting of the process has to change.

Without this module, a consumer of 100-byte records needs 15 % more CPU time with ``getmany``, 12 %
more with ``max.poll.records=10000``, and 4 % more in a loop over the consumer (Python 3.14, the
medians of 15 pairs of runs).

This module does no I/O.
"""

from collections import deque
from collections.abc import Iterator
from itertools import islice

from millstream._fetch.records import ConsumerRecord

# For a batch with fewer records, recycling costs more than it saves.
RECORDS_MIN = 16
# This is well below the garbage collector's threshold.
_STEP_RECORDS = 256
# The memory of a record's objects, in addition to its payload.
_RECORD_OVERHEAD_BYTES = 250
# The application usually still holds the records of the last poll while it calls the next one.
_POLLS_KEPT = 2


class RecordRecycler:
    """Keeps the newest records alive: as many as two of the largest polls have created, but at most
    ``bytes_max``. A record that the application holds longer stays valid."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        # The kept records with their size, oldest first.
        self._steps: deque[tuple[list[ConsumerRecord], int]] = deque()
        self._kept_bytes = 0
        self._poll_bytes = 0
        self._largest_poll_bytes = 0

    def begin_poll(self) -> None:
        """Count the next records towards a new poll."""
        self._poll_bytes = 0

    def create(self, records: Iterator[ConsumerRecord], mean_bytes: int) -> list[ConsumerRecord]:
        """Create the records of a batch, given their mean payload size."""
        created: list[ConsumerRecord] = []
        while step := list(islice(records, _STEP_RECORDS)):
            created += step
            self._keep(step, len(step) * (mean_bytes + _RECORD_OVERHEAD_BYTES))
        return created

    def clear(self) -> None:
        """Free all kept records."""
        self._steps.clear()
        self._kept_bytes = self._poll_bytes = self._largest_poll_bytes = 0

    def _keep(self, step: list[ConsumerRecord], size: int) -> None:
        self._steps.append((step, size))
        self._kept_bytes += size
        self._poll_bytes += size
        self._largest_poll_bytes = max(self._largest_poll_bytes, self._poll_bytes)
        limit_bytes = min(self._bytes_max, _POLLS_KEPT * self._largest_poll_bytes)
        while self._kept_bytes > limit_bytes:
            self._kept_bytes -= self._steps.popleft()[1]
