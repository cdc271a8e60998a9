"""Runs the recipes of docs/logs/sql.md."""

import re

import duckdb

from tests.repository import ROOT

QUERY = "SELECT logs.partition, logs.offset, value FROM logs ORDER BY 1, 2"
DUCKDB_CONFIG = {"autoinstall_known_extensions": False}


def code_blocks(heading: str) -> list[str]:
    """Return the code in the section whose heading begins with a word."""
    sections = (ROOT / "docs/logs/sql.md").read_text().split("\n## ")
    (section,) = (each for each in sections if each.startswith(heading))
    return re.findall("```[a-z]+\n(.*?)```", section, re.DOTALL)


def recipe(heading: str, archive: str) -> str:
    """Return the first code of a section, for an archive folder."""
    code, count = re.subn("s3a?://BUCKET/CLUSTER_ID/ARCHIVE_ID", archive, code_blocks(heading)[0])
    assert count == 1
    return code


def query_with_duckdb(archive: str, query: str = QUERY) -> list[tuple]:
    """Run the recipe on a local archive folder, and return the rows of a query."""
    with duckdb.connect(config=DUCKDB_CONFIG) as database:
        database.execute(recipe("DuckDB", archive))
        return database.execute(query).fetchall()
