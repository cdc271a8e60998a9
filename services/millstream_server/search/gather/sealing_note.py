"""Suggests sealing for the topics of which a search has scanned many batches. No I/O."""

from collections import Counter

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.runtime.text.code_spans import as_code

# Decoding this much Avro takes a few seconds.
_LARGE_BYTES = 32 << 20


class SealingNote:
    """Adds up the scans that sealing would have made faster."""

    def __init__(self) -> None:
        self._scanned_bytes: Counter[str] = Counter()

    def take(self, topic: str, response: pb.SearchSpanResponse) -> None:
        """Add a scan of stored records."""
        if response.lacks_sealing:
            self._scanned_bytes[topic] += response.searched_bytes

    @property
    def notes(self) -> list[str]:
        """A sentence about the topic that has cost the most, if it is large."""
        return [
            f"The topic {as_code(topic)} is not sealed, so this search read its records without an "
            f"index. For faster searches, run `millstream topic alter-config {topic} --set "
            "seal.enable=true`."
            for topic, size_bytes in self._scanned_bytes.most_common(1)
            if size_bytes >= _LARGE_BYTES
        ]
