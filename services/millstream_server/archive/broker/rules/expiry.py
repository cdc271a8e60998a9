"""Decides which archived segments retention deletes."""

from millstream_metadata.clock.timeline import Timeline
from millstream_server.archive.manifests.format import ManifestSpan
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.retention import last_append_ms


class SegmentExpiry:
    """Receives a partition's archived segments, the oldest first, and deletes by the same rules as
    on the disk. ``total_bytes`` counts each record of the log once."""

    def __init__(self, config: LogConfig, total_bytes: int, now: Timeline) -> None:
        self._config = config
        self._now = now
        limit = config.retention_bytes
        self._excess_bytes = 0 if limit is None else total_bytes - limit
        self._seen_bytes = 0
        # The end offset and the size of the expired segments.
        self.start_offset = self.size_bytes = 0

    def add(self, span: ManifestSpan) -> bool:
        """Return False if this segment is retained, and therefore all later ones too."""
        config = self._config
        now_ms = self._now.wall_ms
        appended_ms = self._now.corrected(span.append_timestamp_ms)
        self._seen_bytes += span.size_bytes
        newest_ms = last_append_ms(appended_ms, span.max_timestamp_ms, config, now_ms)
        is_dated = appended_ms <= now_ms
        is_old = config.retention_ms is not None and newest_ms < now_ms - config.retention_ms
        if (is_dated and is_old) or self._seen_bytes <= self._excess_bytes:
            self.start_offset = span.end_offset
            self.size_bytes = self._seen_bytes
            return True
        # A segment with an uncertain time expires with a later one (invariant 36, clocks).
        return not self._now.is_certain(span.append_timestamp_ms)
