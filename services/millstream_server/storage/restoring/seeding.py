"""Creates a log that already has its newest records.

The files are written to a folder that is named like a deleted log, so a restart removes it. One
rename commits the log, and recovery derives its offsets, epochs and indexes from the files alone.
"""

from collections.abc import Iterable
from contextlib import closing

from millstream.record import parse_header
from millstream.record.batch import frame
from millstream_server.storage.batches.compacted_batches import placed_like
from millstream_server.storage.batches.trimmed_batches import trimmed
from millstream_server.storage.checkpoints.eviction_checkpoint import write_evicted
from millstream_server.storage.checkpoints.folder_checkpoints import TIERED_FORMAT
from millstream_server.storage.checkpoints.producer_snapshot import ProducerSnapshots
from millstream_server.storage.directory import LogDirectory
from millstream_server.storage.log.damaged_folder import unused_path
from millstream_server.storage.log.log import Log
from millstream_server.storage.log.segments import DELETED_SUFFIX
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.errors import MalformedAppendError
from millstream_server.storage.model.evicted import EvictedPart
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.markers import Marker, marker_batch
from millstream_server.storage.model.snapshot import ProducerSnapshot
from millstream_server.storage.segment.names import SegmentName
from millstream_server.storage.segment.segment import LOG_SUFFIX


class LogSeed:
    """A log that is being built. The methods block, and raise OSError and StorageError."""

    def __init__(self, directory: LogDirectory, key: LogKey, config: LogConfig) -> None:
        self._directory = directory
        self._files = directory.files
        self._key = key
        self._config = config
        self._target = f"{directory.path}/{key.folder_name}"
        self._folder = self._segment_path = ""
        self._segment_bytes = self._start_offset = self.end_offset = 0
        self._snapshot = ProducerSnapshot()

    def begin(self, history: EvictedPart, snapshot: ProducerSnapshot) -> None:
        """Begin at the end of ``history``, with the producer state as of that offset. If the
        history starts above its end, the first batches are below the log start offset."""
        self._folder = unused_path(self._files, self._target, DELETED_SUFFIX)
        self._files.make_directory(self._folder)
        self._start_offset, self.end_offset = history.start_offset, history.end_offset
        self._snapshot = snapshot
        if has_history := history.start_offset < history.end_offset:
            write_evicted(self._files, self._folder, history)
        # Prepending needs a snapshot, to which it adds the aborted transactions of the history.
        if has_history or not snapshot.is_empty:
            ProducerSnapshots(self._files, self._folder).write(self.end_offset, snapshot)
        self._roll()

    def _roll(self) -> None:
        self._segment_path = f"{self._folder}/{SegmentName(self.end_offset).stem}{LOG_SUFFIX}"
        self._segment_bytes = 0
        self._files.open(self._segment_path, create=True).close()

    def append(self, batches: Iterable[bytes]) -> None:
        """Append stored batches, which must continue the log."""
        if self._segment_bytes >= self._config.segment_bytes:
            self._roll()
        frames: list[bytes] = []
        for batch in batches:
            header = parse_header(batch)
            if header.base_offset != self.end_offset:
                raise MalformedAppendError(f"the backup has no batch at offset {self.end_offset}")
            self._snapshot.apply(header)
            self.end_offset = header.next_offset
            frames += map(frame, trimmed(batch, header, self._start_offset))
        if data := b"".join(frames):
            with closing(self._files.open(self._segment_path)) as file:
                file.write(self._segment_bytes, (data,))
                file.sync()
            self._segment_bytes += len(data)

    def append_new(self, batches: Iterable[bytes], leader_epoch: int, time_ms: int) -> None:
        """Append batches whose broker fields are still zero."""

        def placed(batch: bytes) -> bytes:
            like = parse_header(batch)._replace(
                base_offset=self.end_offset, leader_epoch=leader_epoch, append_timestamp_ms=time_ms
            )
            return placed_like(batch, like)

        self.append(map(placed, batches))

    def abort_open_transactions(self, leader_epoch: int, time_ms: int) -> None:
        """Append markers that also fence the producers. Every replica gets the same ones."""
        markers = [
            marker_batch(Marker(producer_id, state.epoch + 1, state.ended_number + 1, False))
            for producer_id, state in self._snapshot.producers
            if state.open is not None
        ]
        self.append_new(markers, leader_epoch, time_ms)

    def commit(self) -> Log:
        """Durably add the log to the directory. Call this on the same thread as ``create_log``."""
        self._directory.require_format(TIERED_FORMAT)
        if not self._files.exists(self._target):  # Otherwise an earlier commit failed halfway.
            self._files.sync_directory(self._folder)
            self._files.rename(self._folder, self._target)
            self._folder = ""
        self._files.sync_directory(self._directory.path)
        log = self._directory.create_log(*self._key, self._config)
        log.delete_before(self._start_offset)
        return log

    def discard(self) -> None:
        """Remove the files, unless they were committed."""
        if self._folder:
            self._files.remove_tree(self._folder)
            self._folder = ""
