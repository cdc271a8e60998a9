"""Runs the recipes of docs/logs/sql.md."""

import re

import duckdb

from tests.repository import ROOT

QUERY = "SELECT logs.partition, logs.offset, value FROM logs ORDER BY 1, 2"
DUCKDB_CONFIG = {"autoinstall_known_extensions": False}


def recipe(language: str, archive: str) -> str:
    """Return the manual's recipe for an archive folder."""
    page = (ROOT / "docs/logs/sql.md").read_text()
    (code,) = re.findall(f"```{language}\n(.*?)```", page, re.DOTALL)
    code, count = re.subn("s3a?://BUCKET/CLUSTER_ID/ARCHIVE_ID", archive, code)
    assert count == 1
    return code


def query_with_duckdb(archive: str, query: str = QUERY) -> list[tuple]:
    """Run the recipe on a local archive folder, and return the rows of a query."""
    with duckdb.connect(config=DUCKDB_CONFIG) as database:
        database.execute(recipe("sql", archive))
        return database.execute(query).fetchall()
