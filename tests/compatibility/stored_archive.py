"""Stores records that are only in the archive, with pages, aborted transactions, superseded objects
and the tombstone of a deleted topic. The archive is the folder ``archive`` beside ``data``."""

from pathlib import Path

from millstream import Admin, NewTopic, Producer, search
from millstream_server.archive.manifests.changes import ManifestLimits
from tests.compatibility.stored import PARTITIONS, Stored, as_json
from tests.sealing import wait_until_sealed
from tests.sql.archives import line
from tests.sql.recipes import query_with_duckdb
from tests.waiting import wait_until

ARCHIVED_TOPIC = "logs"
_DELETED = "logs.deleted"
_TRANSACTIONS = "transactions"
_FIRST_MS = 1_760_000_000_000
_ONLY_ARCHIVED = {"remote.storage.enable": "true", "local.retention.ms": "0"}


def archive_settings(folder: Path) -> dict[str, str]:
    """Return the settings for the node in a folder, if it has an archive."""
    archive = folder / "archive"
    return {"archive_url": archive.as_uri()} if archive.exists() else {}


def store_archive(address: str, folder: Path, stored: Stored) -> None:
    """Archive a new log topic and the ended transactions, and wait until they leave the disk."""
    with Admin(bootstrap_servers=address) as admin, Producer(bootstrap_servers=address) as producer:
        admin.create_topics([NewTopic(ARCHIVED_TOPIC, PARTITIONS), NewTopic(_DELETED, 1)])
        admin.alter_configs({ARCHIVED_TOPIC: {"segment.ms": "1"}})  # This prevents merges.
        producer.send_and_wait(_DELETED, b"deleted")
        rows = stored["topics"][ARCHIVED_TOPIC] = []
        for offset in range(ManifestLimits().head_segments + 2):
            value, time_ms = line(10 * offset).encode(), _FIRST_MS + offset
            producer.send_and_wait(ARCHIVED_TOPIC, value, partition=0, timestamp_ms=time_ms)
            rows.append([0, offset, *as_json(time_ms, None, value, [])])
            wait_until_sealed(address, ARCHIVED_TOPIC)
        admin.alter_configs({ARCHIVED_TOPIC: _ONLY_ARCHIVED, _TRANSACTIONS: _ONLY_ARCHIVED})

        def is_evicted() -> bool:
            usages = admin.describe_topic_usage([ARCHIVED_TOPIC, _TRANSACTIONS]).topics
            return not any(usage.sealed_disk_bytes for usage in usages)

        wait_until(is_evicted, "the sealed segments to leave the disk", pause_s=0.1)
        for pattern in ("*.page.json", "*.aborted", f"{_DELETED}/*/*.head.json"):
            assert any((folder / "archive").rglob(pattern)), pattern
        admin.delete_topics([_DELETED])
    stored["archived_lines"] = [line(10 * offset) for offset in range(len(rows))]


def check_archive(address: str, folder: Path, lines: list[str]) -> None:
    """Check that a search and the manual's SQL recipe find the archived lines."""
    hits = search(ARCHIVED_TOPIC, "status=500", bootstrap_servers=address)
    expected = [offset for offset, text in enumerate(lines) if '"status": 500' in text]
    assert [hit.offset for hit in hits] == expected != []
    (topics,) = folder.glob("archive/*/*/topics")
    assert query_with_duckdb(str(topics.parent)) == [(0, *row) for row in enumerate(lines)]
