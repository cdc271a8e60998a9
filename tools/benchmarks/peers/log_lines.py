"""The records that producers send: those of ``make bench NAME=throughput``, and numbered log
lines."""

import time
import zlib
from collections.abc import Iterator
from dataclasses import dataclass

from tools.benchmarks.records import KEYS, make_records

PARTITIONS = 3
# Every client uses this mapping. Systems without partitions use one stream per partition.
_PARTITION_OF = {key: zlib.crc32(key) % PARTITIONS for key in KEYS}
_CHUNK_RECORDS = 5000
_NUMBER = slice(7, 19)


@dataclass(frozen=True)
class Chunk:
    """Some records, as columns. The garbage collector skips these tuples, whereas it would scan
    lists and charge their size to the client that is being measured."""

    partitions: tuple[int, ...]
    keys: tuple[bytes, ...]
    values: tuple[bytes, ...]

    def __iter__(self) -> Iterator[tuple[int, bytes, bytes]]:
        return zip(self.partitions, self.keys, self.values, strict=True)

    def __len__(self) -> int:
        return len(self.values)


class Load:
    """The records of one run. The run has a time limit, so a slow client sends only some of
    them."""

    def __init__(self, records: int, size_bytes: int, seconds_max: float) -> None:
        keys, values = map(tuple, make_records(records, size_bytes))
        partitions = tuple(_PARTITION_OF[key] for key in keys)
        self._seconds_max = seconds_max
        self._chunks = [
            Chunk(partitions[at : at + _CHUNK_RECORDS], keys[at:end], values[at:end])
            for at in range(0, records, _CHUNK_RECORDS)
            for end in (at + _CHUNK_RECORDS,)
        ]

    def chunks(self) -> Iterator[Chunk]:
        """Yield chunks of records until the time limit is reached."""
        end_s = time.perf_counter() + self._seconds_max
        for chunk in self._chunks:
            if time.perf_counter() >= end_s:
                return
            yield chunk


def numbered_line(number: int) -> tuple[int, bytes, bytes]:
    """Return the partition, key and value of a unique record. The value is 108 B of JSON."""
    key = KEYS[number * 7 % len(KEYS)]
    host = key.decode()
    value = (
        f'{{"id":"{number:012d}","ts":{1_700_000_000_000 + number},"level":"info","host":"{host}",'
        f'"msg":"GET /orders/{number % 10_000:04d} 200"}}'
    )
    return _PARTITION_OF[key], key, value.encode()


def number_of(value: bytes) -> int:
    """Return the number in a value from ``numbered_line``."""
    return int(value[_NUMBER])
