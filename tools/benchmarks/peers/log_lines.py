"""What producers send: the records of ``make bench``, and numbered log lines."""

import time
import zlib
from collections.abc import Iterator
from dataclasses import dataclass

from tools.benchmarks.records import KEYS, make_records

PARTITIONS = 3
# The same for every client. Systems without partitions get a stream for each.
_PARTITION_OF = {key: zlib.crc32(key) % PARTITIONS for key in KEYS}
_CHUNK_RECORDS = 5000
_NUMBER = slice(7, 19)


@dataclass(frozen=True)
class Chunk:
    """Some records, as columns."""

    partitions: list[int]
    keys: list[bytes]
    values: list[bytes]

    def __iter__(self) -> Iterator[tuple[int, bytes, bytes]]:
        return zip(self.partitions, self.keys, self.values, strict=True)

    def __len__(self) -> int:
        return len(self.values)


class Load:
    """The records of one run, which ends early if the client is slow."""

    def __init__(self, records: int, size_bytes: int, seconds_max: float) -> None:
        keys, values = make_records(records, size_bytes)
        partitions = [_PARTITION_OF[key] for key in keys]
        self._seconds_max = seconds_max
        self._chunks = [
            Chunk(partitions[at : at + _CHUNK_RECORDS], keys[at:end], values[at:end])
            for at in range(0, records, _CHUNK_RECORDS)
            for end in (at + _CHUNK_RECORDS,)
        ]

    def chunks(self) -> Iterator[Chunk]:
        """The records, until the time is over."""
        end_s = time.perf_counter() + self._seconds_max
        for chunk in self._chunks:
            if time.perf_counter() >= end_s:
                return
            yield chunk


def numbered_line(number: int) -> tuple[int, bytes, bytes]:
    """Partition, key and value of a record that can be told from all others: 108 B of JSON."""
    key = KEYS[number * 7 % len(KEYS)]
    host = key.decode()
    value = (
        f'{{"id":"{number:012d}","ts":{1_700_000_000_000 + number},"level":"info","host":"{host}",'
        f'"msg":"GET /orders/{number % 10_000:04d} 200"}}'
    )
    return _PARTITION_OF[key], key, value.encode()


def number_of(value: bytes) -> int:
    """The number in such a line."""
    return int(value[_NUMBER])
