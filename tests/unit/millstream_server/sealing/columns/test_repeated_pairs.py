"""A line may repeat the name of a pair many times, as a printed list of objects does."""

import pytest

from tests.fakes.sealed_files import Batches, Disk
from tests.fakes.sealed_search import SealedLog, UnsealedLog

pytestmark = pytest.mark.slow


def listing(name, values):
    objects = ", ".join(f"Part({name}={value})" for value in values)
    return f"INFO sent {objects}".encode()


@pytest.mark.parametrize("is_sealed", [False, True])
async def test_a_search_for_mentions_considers_every_value_of_a_repeated_pair(is_sealed, tmp_path):
    lines = [listing("n", range(100, 130)), listing("n", [7] * 30), listing("n", [1])]
    batches = Batches().add(lines * 200)
    log = SealedLog(tmp_path, batches, group_bytes=1 << 20) if is_sealed else UnsealedLog(batches)
    mentioned = {"n=108": 200, "n=125": 200, "n>120": 200, "n=7": 200, "n=12": 0}
    expected = {f"mentions=<either> {query}": count for query, count in mentioned.items()}
    # Only the first value is the line's own.
    expected |= {"n=100": 200, "n=125": 0, '"n=125"': 200, "NOT n=100": 400, "NOT n=125": 600}
    assert {query: len((await log.search(query)).hits) for query in expected} == expected


def test_a_column_stores_the_value_of_an_often_repeated_pair():
    lines = [listing("host", ["db"] * 30), listing("n", [7] * 30), *[listing("n", [1])] * 9]
    disk = Disk()
    rows = disk.rows(disk.seal(Batches().add(lines)), ["host", "n"])
    assert [(row["host"], row["n"]) for row in rows[:3]] == [("db", None), (None, 7), (None, 1)]
