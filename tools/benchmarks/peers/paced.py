"""Records at a fixed rate: when each was sent, acknowledged and received."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from itertools import pairwise

from tools.benchmarks.peers.log_lines import PARTITIONS, number_of, numbered_line

_RETRY_S = 0.05
_POLL_S = 0.01
# For what is still on its way when the last record was sent.
_REST_TIMEOUT_S = 30


class PacedRecords:
    """``total`` records, ``rate`` a second. Before record ``mark`` is sent, ``on_mark`` is called.

    ``until_recovered``: stop sending once every partition has acknowledged a record that was sent
    after the mark.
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
        # Whether a consumer is to read them.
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
        """The next record is handed to the client now."""
        self.sent_at.append(time.perf_counter())

    def acknowledged(self, number: int) -> None:
        """The client was told that a record is safe."""
        self.acknowledged_at[number] = time.perf_counter()
        self._acknowledged += 1
        if self.marked_at and self.sent_at[number] > self.marked_at:
            self._recovered.add(self.lines[number][0])

    def received(self, value: bytes) -> None:
        """A consumer has a record."""
        number = number_of(value)
        if not self.received_at[number]:  # a record that was sent again can come twice
            self.received_at[number] = time.perf_counter()
            self._received += 1

    def is_complete(self) -> bool:
        """Whether everything that was sent is acknowledged, and received."""
        sent = len(self.sent_at)
        return self._acknowledged >= sent and (not self.are_received or self._received >= sent)

    def latencies_s(self) -> list[float]:
        """End to end, of the records from the mark on."""
        return [
            received - sent
            for received, sent in zip(
                self.received_at[self.mark :], self.sent_at[self.mark :], strict=True
            )
        ]

    def longest_gap_s(self) -> float:
        """The longest time after the mark in which one partition acknowledged nothing."""
        times: list[list[float]] = [[] for _ in range(PARTITIONS)]
        for number in range(len(self.sent_at)):
            times[self.lines[number][0]].append(self.acknowledged_at[number])
        return max(longest_gap(partition, self.marked_at) for partition in times)


def longest_gap(times: Sequence[float], after: float) -> float:
    """The longest time between two neighbours that ends after a moment."""
    ordered = sorted(times)
    return max((end - begin for begin, end in pairwise(ordered) if end > after), default=0.0)


async def send_paced(
    records: PacedRecords,
    send: Callable[[int, bytes, bytes], Awaitable[object]],
    retriable: tuple[type[Exception], ...],
) -> None:
    """Send each record when it is due, all on their way at the same time, and again after an error.
    ``send`` returns when the record is acknowledged. Raises TimeoutError."""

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
