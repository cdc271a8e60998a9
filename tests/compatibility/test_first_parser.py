"""Searches of an archive that parser version 1 has sealed are correct without its columns."""

import json
from collections import Counter
from contextlib import closing
from pathlib import Path

import pytest

from millstream import search, search_counts
from millstream_server.runtime.system.production import SystemFiles
from millstream_server.storage.sealed.manifest import read_manifest
from tests.cluster.embedded_node import EmbeddedNode
from tests.compatibility.release import stored_by, unpack
from tests.compatibility.stored_archive import ARCHIVED_TOPIC, archive_settings


def parser_versions(folder: Path) -> set[int]:
    versions = set()
    for path in folder.glob("archive/*/*/data/*/*/*.parquet"):
        with closing(SystemFiles().open(str(path), read_only=True)) as file:
            versions.add(read_manifest(file).parser.version)
    return versions


@pytest.mark.parametrize("name", ["efb2eb7", "17baa92"], ids=["0.4.0", "0.5.0"])
def test_archived_lines_are_found_and_counted_by_their_fields(name: str, tmp_path: Path) -> None:
    folder = tmp_path / "node"
    unpack(name, folder)
    assert parser_versions(folder) == {1}
    lines = list(map(json.loads, stored_by(name)["archived_lines"]))
    queries = {
        "level>=error service=shop": lambda line: True,
        "status>=500": lambda line: line.get("status") == 500,
        "status=ok OR ms=3": lambda line: line.get("status") in ("ok", 1.5),
        "NOT status=*": lambda line: "status" not in line,
        '"line 120"': lambda line: line["msg"].startswith("line 120"),
    }
    node = EmbeddedNode(folder, log_retention_ms=-1, **archive_settings(folder))
    node.start()
    try:
        for query, matches in queries.items():
            hits = search(ARCHIVED_TOPIC, query, bootstrap_servers=node.address)
            expected = [offset for offset, line in enumerate(lines) if matches(line)]
            assert [hit.offset for hit in hits] == expected != [], query
        for field in ("level", "service", "status"):
            counts = search_counts(ARCHIVED_TOPIC, by=field, bootstrap_servers=node.address)
            found = {(group.values[0] or "").lower(): group.count for group in counts}
            assert found == Counter(str(line.get(field, "")) for line in lines), field
    finally:
        node.stop()
