"""Brings a topic in a ``file://`` archive into the states that operators see."""

import json
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from millstream import (
    Admin,
    Consumer,
    MillstreamError,
    NewTopic,
    Producer,
    TopicPartition,
    TopicUsage,
)
from tests.sealing import SEAL_AT_ONCE
from tests.waiting import wait_until

RECORDS = 100
_PAUSE_S = 0.05


def archive_settings(folder: Path) -> dict[str, str]:
    """Return the settings of a node that archives records at once."""
    folder.mkdir(exist_ok=True)
    return {**SEAL_AT_ONCE, "archive.url": folder.as_uri(), "archive.upload.ms": "100"}


class TieredTopic:
    """A new topic with one partition, whose ``RECORDS`` records are only in the archive."""

    def __init__(self, admin: Admin, client: Mapping[str, Any], name: str) -> None:
        self._admin, self._client, self.name = admin, client, name
        configs = {"remote.storage.enable": "true", "local.retention.ms": "0"}
        admin.create_topics([NewTopic(name, 1, configs=configs)])
        self.append()
        self.wait_until_evicted()
        self._root = Path(admin.describe_topic_usage([name]).archive_url.removeprefix("file://"))

    def usage(self) -> TopicUsage:
        return self._admin.describe_topic_usage([self.name], include_partitions=True).topics[0]

    def append(self) -> None:
        """Append ``RECORDS`` records in one batch."""
        with Producer.from_config({**self._client, "linger.ms": 10_000}) as producer:
            for number in range(RECORDS):
                producer.send(self.name, b"line %d" % number)

    def wait_until_evicted(self) -> None:
        def is_evicted() -> bool:
            (partition,) = self.usage().partitions
            return partition.local_start_offset == partition.high_watermark is not None

        wait_until(is_evicted, f"{self.name} to leave the disk", _PAUSE_S)

    def pause(self) -> None:
        """Pause the uploads, and add a sealed backlog."""
        self._admin.alter_configs({self.name: {"remote.log.copy.disable": "true"}})
        self._wait_for("PAUSED")
        self.append()

        def has_backlog() -> bool:
            usage = self.usage()
            is_sealed = usage.sealed_disk_bytes == usage.disk_bytes
            return bool(is_sealed and usage.archive and usage.archive.backlog_bytes)

        wait_until(has_backlog, "a sealed backlog", _PAUSE_S)

    def contradict(self) -> None:
        """Publish a later head, as a copy of the cluster would, so that the next upload stops."""
        path = self._published_head()
        head = json.loads(path.read_bytes())
        sequence, rest = path.name.split("-", 1)
        head["sequence"] += 100  # ahead of any merge that is being committed
        head["name"] = f"{head['sequence']:0{len(sequence)}}-{rest}"
        path.with_name(head["name"]).write_text(json.dumps(head))
        self.append()
        self._wait_for("STOPPED")

    def lose_objects(self) -> list[Path]:
        """Delete the Parquet files, and read until the health check reports one. Return them."""
        topic_id = json.loads(self._published_head().read_bytes())["topic_id"]
        paths = list(self._root.glob(f"data/{topic_id}/*/*.parquet"))
        for path in paths:
            path.unlink()
        with Consumer.from_config({**self._client, "auto.offset.reset": "earliest"}) as consumer:
            consumer.assign([TopicPartition(self.name, 0)])

            def is_reported() -> bool:
                with suppress(MillstreamError):
                    assert not consumer.getmany(timeout_ms=100)
                findings = self._admin.describe_health().findings
                return any(finding.code == "ARCHIVE_OBJECT_LOST" for finding in findings)

            wait_until(is_reported, "a lost object", _PAUSE_S)
        return paths

    def _published_head(self) -> Path:
        pattern = f"topics/{self.name}/*/*.head.json"
        return max(wait_until(lambda: list(self._root.glob(pattern)), "a published head"))

    def _wait_for(self, state: str) -> None:
        wait_until(
            lambda: (archive := self.usage().archive) and archive.state == state, state, _PAUSE_S
        )
