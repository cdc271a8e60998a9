"""DuckDB reads sealed files with no code from Millstream."""

from random import Random

import duckdb
import pytest

from millstream.record.batch import ATTRIBUTE_TRANSACTIONAL
from tests.fakes.sealed_files import NOW_MS, Batches, Disk, random_batches


@pytest.fixture
def query(tmp_path):
    def run(content, sql):
        path = tmp_path / "sealed.parquet"
        path.write_bytes(content)
        with duckdb.connect(config={"autoinstall_known_extensions": False}) as database:
            database.read_parquet(str(path)).create_view("logs")
            return database.sql(sql).fetchall()

    return run


def test_sql_sees_lines_as_text_with_their_fields_and_no_aborted_record(query):
    batches, disk = Batches(), Disk()
    for producer_id, status in ((1, 503), (2, 404)):
        batches.add(
            [b'{"level":"error","status":%d,"message":"Time out"}' % status] * 200,
            headers=[[("file", b"app.log")]] * 200,
            attributes=ATTRIBUTE_TRANSACTIONAL,
            producer_id=producer_id,
        )
    batches.add_marker(1, committed=True).add_marker(2, committed=False)
    sql = """SELECT lower(level), status, headers[1].value, epoch_ms(timestamp), count(*)
             FROM logs WHERE value ILIKE '%time out%' GROUP BY ALL"""
    assert query(disk.contents(disk.seal(batches))[1], sql) == [
        ("error", 503, "app.log", NOW_MS, 200)
    ]


@pytest.mark.parametrize("seed", range(3))
def test_sql_reads_every_column_despite_binary_values_and_extreme_timestamps(query, seed):
    disk = Disk(group_bytes=10_000)
    source = disk.seal(random_batches(Random(seed), 200))
    sql = """SELECT "offset", coalesce(encode(value), value_bytes),
                    coalesce(create_time, epoch_ms(timestamp)), logs::VARCHAR
             FROM logs ORDER BY 1"""
    expected = [
        tuple(row.values()) for row in disk.rows(source, ["offset", "value", "create_time"])
    ]
    assert [row[:3] for row in query(disk.contents(source)[1], sql)] == expected
