"""Sends records at a fixed rate, and tracks when each was sent, acknowledged and received."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from itertools import pairwise

from tools.benchmarks.peers.log_lines import PARTITIONS, number_of, numbered_line

_RETRY_S = 0.05
_POLL_S = 0.01
# How long to wait for records in flight after the last record was sent.
_REST_TIMEOUT_S = 30


class PacedRecords:
    """``total`` records to send at ``rate`` records per second.

    ``on_mark`` is called just before record number ``mark`` is sent. With ``until_recovered``,
    sending stops once every partition has acknowledged a record that was sent after that.
    """

    def __init__(
        self,
        rate: int,
        total: int,
        mark: int,
        on_mark: Callable[[], None],
        *,
        received: bool,
        until_recovered: bool = False,
    ) -> None:
        self.lines = [numbered_line(number) for number in range(total)]
        self.sent_at: list[float] = []
        self.acknowledged_at = [0.0] * total
        self.received_at = [0.0] * total
        self.mark = mark
        self.marked_at = 0.0
        # Whether a consumer should read the records.
        self.are_received = received
        self._rate = rate
        self._on_mark = on_mark
        self._until_recovered = until_recovered
        self._recovered: set[int] = set()
        self._acknowledged = 0
        self._received = 0

    def schedule(self) -> Iterator[tuple[int, float]]:
        """Each record's number, and the seconds until it is due."""
        begin = time.perf_counter()
        for number in range(len(self.lines)):
            if number == self.mark:
                self._on_mark()
                self.marked_at = time.perf_counter()
            if self._until_recovered and len(self._recovered) == PARTITIONS:
                return
            yield number, begin + number / self._rate - time.perf_counter()

    def sent(self) -> None:
        """Note that the next record is being passed to the client."""
        self.sent_at.append(time.perf_counter())

    def acknowledged(self, number: int) -> None:
        """Note that a record was acknowledged."""
        self.acknowledged_at[number] = time.perf_counter()
        self._acknowledged += 1
        if self.marked_at and self.sent_at[number] > self.marked_at:
            self._recovered.add(self.lines[number][0])

    def received(self, value: bytes) -> None:
        """Note that the consumer received a record."""
        number = number_of(value)
        if not self.received_at[number]:  # A retried record can arrive twice.
            self.received_at[number] = time.perf_counter()
            self._received += 1

    def is_complete(self) -> bool:
        """Return whether all sent records were acknowledged and, if required, received."""
        sent = len(self.sent_at)
        return self._acknowledged >= sent and (not self.are_received or self._received >= sent)

    def latencies_s(self) -> list[float]:
        """Return the end-to-end latencies of the records from number ``mark`` on."""
        return [
            received - sent
            for received, sent in zip(
                self.received_at[self.mark :], self.sent_at[self.mark :], strict=True
            )
        ]

    def longest_gap_s(self) -> float:
        """Return the longest time after ``on_mark`` in which a partition acknowledged no record."""
        times: list[list[float]] = [[] for _ in range(PARTITIONS)]
        for number in range(len(self.sent_at)):
            times[self.lines[number][0]].append(self.acknowledged_at[number])
        return max(longest_gap(partition, self.marked_at) for partition in times)


def longest_gap(times: Sequence[float], after: float) -> float:
    """Return the longest interval between consecutive times that ends after ``after``."""
    ordered = sorted(times)
    return max((end - begin for begin, end in pairwise(ordered) if end > after), default=0.0)


async def send_paced(
    records: PacedRecords,
    send: Callable[[int, bytes, bytes], Awaitable[object]],
    retriable: tuple[type[Exception], ...],
) -> None:
    """Send each record when it is due, without waiting for earlier ones, and retry after errors.
    ``send`` must return when the record is acknowledged. Raises TimeoutError."""

    async def deliver(number: int) -> None:
        while True:
            try:
                await send(*records.lines[number])
                break
            except retriable:
                await asyncio.sleep(_RETRY_S)
        records.acknowledged(number)

    async with asyncio.TaskGroup() as deliveries:
        for number, delay_s in records.schedule():
            if delay_s > 0:
                await asyncio.sleep(delay_s)
            records.sent()
            deliveries.create_task(deliver(number))
        async with asyncio.timeout(_REST_TIMEOUT_S):
            while not records.is_complete():  # noqa: ASYNC110 - threads complete it too
                await asyncio.sleep(_POLL_S)


def send_paced_blocking(
    records: PacedRecords, send: Callable[[int], object], wait: Callable[[float], object]
) -> None:
    """Send each record when it is due. ``wait`` passes the seconds between them, and may serve
    callbacks meanwhile. Raises TimeoutError."""
    for number, delay_s in records.schedule():
        due = time.perf_counter() + delay_s
        while (left_s := due - time.perf_counter()) > 0:
            wait(left_s)
        records.sent()
        send(number)
    end = time.perf_counter() + _REST_TIMEOUT_S
    while not records.is_complete():
        if time.perf_counter() >= end:
            raise TimeoutError("records are missing")
        wait(_POLL_S)
