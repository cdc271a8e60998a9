"""Lines of an access log, and their statistics according to DuckDB."""

import json
from decimal import Decimal
from random import Random

import duckdb
import pytest

from tests.fakes.kafka_batches import NOW_MS

SQL = {
    "sum(bytes)": "sum(bytes)",
    "sum(price)": "sum(price)",
    "sum(huge)": "sum(huge)",
    "max(huge)": "max(huge)",
    "avg(bytes)": "sum(bytes)::DOUBLE / count(bytes)",
    "min(took)": "min(took)",
    "max(took)": "max(took)",
    "p95(took)": "quantile_disc(took, 0.95)",
    "p99.9(bytes)": "quantile_disc(bytes, 0.999)",
    "median(price)": "quantile_disc(price, 0.5)",
    "distinct(bytes)": "count(DISTINCT bytes)",
    "distinct(path)": "count(DISTINCT path)",
}
_COLUMNS = (
    "{ms: BIGINT, path: VARCHAR, bytes: BIGINT, price: 'DECIMAL(12,2)', took: DOUBLE, huge: BIGINT}"
)


def access_lines(count):
    """Return timestamps and lines. Some paths are rare, and some numbers are missing or null."""
    random, lines = Random(1), []
    for time_ms in range(NOW_MS, NOW_MS + count):
        numbers = {
            "bytes": random.randrange(90_000),
            "price": random.randrange(-5000, 20_000) / 100,
            "took": random.lognormvariate(3, 2) if random.random() < 0.98 else None,
            "huge": random.getrandbits(random.choice((8, 59))),
        }
        line = {"ms": time_ms, "path": f"/{min(int(random.paretovariate(1.5)), 30)}"}
        line |= {name: number for name, number in numbers.items() if random.random() < 0.9}
        lines.append((time_ms, json.dumps(line).encode()))
    return lines


def check_against_duckdb(groups, lines, folder, *, every_ms=None, where="true"):
    """Compare the SDK's groups by path: exactly, or within the error that they state."""
    (path := folder / "lines.jsonl").write_bytes(b"\n".join(line for _, line in lines))
    bucket = f"ms - ms % {every_ms}" if every_ms else "NULL"
    with duckdb.connect(config={"autoinstall_known_extensions": False}) as database:
        rows = database.execute(
            f"SELECT {bucket}, path, count(*), {', '.join(SQL.values())} "
            f"FROM read_json(?, columns={_COLUMNS}) WHERE {where} GROUP BY 1, 2",
            [str(path)],
        ).fetchall()
    expected = {row[:2]: row[2:] for row in rows}
    for group in groups:
        count, *values = expected.pop((group.bucket_start_ms, *group.values))
        assert group.count == count
        for name, value in zip(SQL, values, strict=True):
            wanted = float(value) if isinstance(value, Decimal) else value
            if error := group.relative_errors.get(name):
                assert count > 500
                assert name.startswith(("p", "median", "distinct"))
                wanted = pytest.approx(wanted, rel=error)
            assert group.stats[name] == wanted, (name, group)
    assert not expected
