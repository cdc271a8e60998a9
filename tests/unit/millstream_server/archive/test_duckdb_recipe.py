"""The manual's recipe for DuckDB reads a local archive. tests/sql adds S3 and Spark."""

import duckdb
import pytest

from millstream_server.archive.store.opening import open_store
from tests.fakes.manifests import FOLDER
from tests.sql.archives import write_eventful_topic, write_new_topic
from tests.sql.recipes import query_with_duckdb

pytestmark = pytest.mark.slow


@pytest.fixture
async def store(tmp_path):
    store = open_store(tmp_path.as_uri())
    yield store
    await store.close()


@pytest.fixture
def archive(tmp_path):
    return (tmp_path / FOLDER.root).as_uri()


@pytest.mark.parametrize("write", [write_new_topic, write_eventful_topic])
async def test_each_record_appears_once(store, archive, write):
    rows = await write(store)
    assert query_with_duckdb(archive) == rows


async def test_a_field_can_have_different_types(store, archive):
    rows = await write_eventful_topic(store)
    query = "SELECT count(*) FROM logs WHERE TRY_CAST(status AS INTEGER) >= 500"
    assert query_with_duckdb(archive, query) == [(sum(": 500" in row[2] for row in rows),)]


@pytest.mark.parametrize("pattern", ["*=0/*.page.json", "*=1/*.parquet"])
async def test_a_missing_object_fails_the_query(store, archive, tmp_path, pattern):
    await write_eventful_topic(store)
    for path in tmp_path.rglob(pattern):
        path.unlink()
    with pytest.raises(duckdb.IOException):
        query_with_duckdb(archive)
