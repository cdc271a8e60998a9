"""Brokers in the test's process that archive one partition to a bucket in memory."""

import io
import json
from pathlib import Path

import pyarrow.parquet as pq
import pytest
from msgspec.structs import replace

from millstream_metadata.commands.apply import apply_entry
from millstream_metadata.decisions.decide import decide
from millstream_metadata.decisions.decision import ClusterDefaults
from millstream_metadata.metadata_version import LATEST_VERSION
from millstream_metadata.topics.tiering import marked
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.metadata_command_pb2 import MetadataEntry
from millstream_server.archive.manifests.names import HEAD, PartitionFolder
from millstream_server.broker.features.archive import ArchiveStatus
from millstream_server.broker.resources.config import ArchiveConfig
from millstream_server.runtime.system.production import SystemFiles
from tests.fakes.broker_node import BrokerNode, batch_of, produce_request, with_config
from tests.fakes.cluster import FakeClusterView, FakeMetadata
from tests.fakes.memory_store import MemoryBucket, MemoryStore
from tests.fakes.older_leaders import send_only_batches
from tests.sealing import until_sealed
from tests.waiting import until

TOPIC = "logs"
NEVER_MS = 10**9
_ARCHIVE = ArchiveConfig(
    url="file:///unused",
    upload_ms=0,
    delete_delay_ms=20,
    check_interval_ms=50,
    watch_interval_ms=NEVER_MS,
    head_segments=2,
    page_segments=2,
)
_REQUESTS = ("bind_archive", "commit_archive_pointers", "forget_deleted_topics")


class _View(FakeClusterView):
    """Decides the requests about the archive with the controller's real code."""

    lost_responses = 0

    async def execute(self, request, **options):
        if request.WhichOneof("kind") not in _REQUESTS:
            return await super().execute(request, **options)
        self.executed.append(request)
        image = self._metadata.image
        decision = decide(image, request, topic_id=bytes(16), defaults=ClusterDefaults())
        if decision.commands:
            entry = MetadataEntry(commands=decision.commands).SerializeToString()
            self._metadata.change(replace(image, archive=apply_entry(image, entry).image.archive))
        if self.lost_responses:
            self.lost_responses -= 1
            raise ServiceError(Reason.TIMED_OUT, "the response was lost")
        return decision.reply


class _Metadata(FakeMetadata):
    def view(self, node_id):
        self.views.append(view := _View(self, node_id))
        return view


class _Disk(SystemFiles):
    free_bytes = 500 << 30

    def disk_usage(self, path):
        return 1000 << 30, self.free_bytes


class ArchivingBrokers:
    """``lines`` has the value of each offset that was written."""

    def __init__(self, path: Path, bucket: MemoryBucket | None = None) -> None:
        self.path, self.bucket, self.disk = path, bucket or MemoryBucket(), _Disk()
        self.metadata = _Metadata()
        self.metadata.change(replace(self.metadata.image, metadata_version=LATEST_VERSION))
        self.nodes: dict[int, BrokerNode] = {}
        self.lines: list[str] = []

    async def start(self, node_id: int = 1, **archive: int) -> BrokerNode:
        """Start a broker. The first one creates and leads the topic."""
        config = with_config(
            seal_ms=40,
            upkeep_interval_ms=10,
            retention_interval_ms=20,
            archive=replace(_ARCHIVE, **archive),
        )
        node = self.nodes[node_id] = BrokerNode(
            self.metadata,
            self.path / f"node-{node_id}",
            node_id=node_id,
            config=config,
            files=self.disk,
            archive_store=MemoryStore(self.bucket),
        )
        await node.start()
        await until(lambda: node.app.archive.usable)
        if TOPIC not in self.metadata.image.topic_ids:
            await node.lead(TOPIC, **marked({"remote.storage.enable": "true"}))
        self.key = self.metadata.image.topic_ids[TOPIC], 0
        self.folder = PartitionFolder.of(self.metadata.image, *self.key)
        return node

    async def stop(self) -> None:
        for node in self.nodes.values():
            await node.stop()

    @property
    def leader(self) -> BrokerNode:
        return self.nodes[self.metadata.image.partition(*self.key).leader_id]

    @property
    def context(self):
        return self.leader.app.replicas.context

    @property
    def feature(self):
        return self.leader.app.archive

    @property
    def store(self) -> MemoryStore:
        return self.feature.binding.store

    @property
    def log(self):
        return self.leader.replica(TOPIC).log

    @property
    def pointer(self):
        return self.metadata.image.archive.pointer(*self.key)

    @property
    def status(self) -> ArchiveStatus:
        return self.context.archiving.partitions.get(self.key, ArchiveStatus())

    async def configure(self, **changes: object) -> None:
        topic, replica = self.metadata.image.topic(TOPIC), self.leader.replica(TOPIC)
        before = replica.settings
        named = {name.replace("_", "."): str(value) for name, value in changes.items()}
        self.metadata.put_topic(replace(topic, configs=marked({**topic.configs, **named})))
        await until(lambda: replica.settings != before)

    async def add_follower(self, node_id: int) -> None:
        """Start a broker, which seals all existing records as one segment."""
        node = await self.start(node_id)
        with pytest.MonkeyPatch.context() as patch:
            send_only_batches(patch)
            await self.assign(node_id)
        await until_sealed(node.replica(TOPIC).log)

    async def assign(self, node_id: int) -> None:
        """Give a started broker a replica, and wait until it is in the ISR."""
        self.metadata.change_partition(TOPIC, 0, replicas=tuple(self.nodes))
        await until(lambda: node_id in self.metadata.image.partition(*self.key).isr)

    async def elect(self, node_id: int) -> None:
        """Make a broker the only replica, in a new leader epoch."""
        epoch, only = self.metadata.image.partition(*self.key).leader_epoch + 1, (node_id,)
        self.metadata.change_partition(
            TOPIC, 0, leader_id=node_id, leader_epoch=epoch, isr=only, replicas=only
        )
        await self.leader.until_leading(TOPIC)

    async def write(self, count: int = 10, text: str = "line") -> None:
        """Write a batch, and wait until it is sealed. Four batches of equal size are merged."""
        lines = [f"{text} {len(self.lines) + number:04d}" for number in range(count)]
        call = self.leader.stub.Produce()
        await call.write(produce_request(self.key[0], batch_of(*map(str.encode, lines))))
        assert not (await call.read()).results[0].error
        call.cancel()
        self.lines += lines
        await until_sealed(self.log)

    async def archive(self, batches: int = 1, text: str = "line") -> None:
        """Write batches of ten lines, and wait until each is published."""
        for _ in range(batches):
            await self.write(text=text)
            await self.until_published()

    async def trim(self, offset: int) -> None:
        await self.leader.app.offsets.delete_in_isr(self.leader.replica(TOPIC), offset)

    async def evict(self) -> None:
        """Keep no archived segment on the disk from now on."""
        await self.configure(local_retention_ms=1)
        await until(lambda: self.log.local_start_offset == len(self.lines))

    async def inspections(self, count: int = 10) -> None:
        """Wait until the archiver has had several opportunities to act."""
        progress = self.feature.progress
        for _ in range(count):
            await until(lambda before=progress.partitions: progress.partitions is not before)

    # The archive, as an SQL engine sees it

    def keys(self, folder: str) -> list[str]:
        return [listed.key for listed in self.bucket.listing(folder)]

    def content(self, ref: dict) -> bytes:
        return self.bucket.objects[self.folder.key(ref["name"])]

    def head(self) -> dict:
        heads = [key for key in self.keys(self.folder.published_path) if key.endswith(HEAD)]
        return json.loads(self.bucket.objects[heads[-1]]) if heads else {}

    def segments(self) -> list[dict]:
        head = self.head()
        pages = [json.loads(self.content(ref["page"])) for ref in head.get("pages", ())]
        return [segment for part in (*pages, head) for segment in part.get("segments", ())]

    def rows(self, segments: list[dict] | None = None) -> list[str]:
        files = (self.content(segment["parquet"]) for segment in segments or self.segments())
        tables = (pq.ParquetFile(io.BytesIO(data)).read(use_threads=False) for data in files)
        return [value for table in tables for value in table["value"].to_pylist()]

    def garbage(self) -> set[str]:
        """Return the partition's objects that its newest published manifest does not need."""
        head, kinds = self.head(), ("parquet", "outline", "index", "page")
        parts = *head["pages"], *self.segments()
        names = {
            head["name"],
            *(part[kind]["name"] for part in parts for kind in part.keys() & kinds),
        }
        keys = self.keys(self.folder.path) + self.keys(self.folder.published_path)
        return {key for key in keys if key.rpartition("/")[2] not in names}

    async def until_published(self, start_offset: int = 0) -> None:
        """Wait until the archive has the lines from an offset on, and check each of them."""

        def offsets() -> tuple[int | None, int | None]:
            return self.head().get("start_offset"), self.head().get("end_offset")

        await until(
            lambda: offsets() == (start_offset, len(self.lines)),
            lambda: f"{offsets()} are published: {self.status}",
            pause_s=0.005,
        )
        assert self.rows() == self.lines[start_offset:]

    async def until_collected(self) -> None:
        await until(lambda: not self.garbage(), lambda: f"{self.garbage()}", pause_s=0.01)
