"""The keys of the requests that a broker has stored recently. This module does no I/O.

The keys are kept in two generations, so that a key needs neither its own time nor a place in a
queue. When the newer generation is old or full, the older one is dropped as a whole.
"""

#: A key is kept for at least this time and less than twice as long, unless there are too many.
REMEMBERED_MS = 5 * 60_000
#: The size of a generation. A key takes about 100 bytes.
REQUESTS_MAX = 80_000

#: The name and the id of each topic that a request has written to.
TopicIds = tuple[tuple[str, bytes], ...]
# A topic's name and id take as much memory as this many keys, at most.
_TOPIC_WEIGHT = 5


class StoredRequests:
    """Maps the key of each request to its topics."""

    def __init__(self) -> None:
        self._newer: dict[bytes, TopicIds] = {}
        self._older: dict[bytes, TopicIds] = {}
        self._newer_since_ms = 0
        self._older_since_ms = 0
        # Most requests have the same topics, and share one tuple.
        self._shared_topics: dict[TopicIds, TopicIds] = {}
        self._newer_weight = 0

    def __contains__(self, key: bytes) -> bool:
        """Return True if the key is kept, even if it has expired."""
        return key in self._newer or key in self._older

    def topics_of(self, key: bytes, now_ms: int) -> TopicIds | None:
        """Return the topics of a recent request, or None."""
        generations = (self._newer, self._newer_since_ms), (self._older, self._older_since_ms)
        for keys, since_ms in generations:
            if key in keys and now_ms - since_ms < 2 * REMEMBERED_MS:
                return keys[key]
        return None

    def add(self, key: bytes, topics: TopicIds, now_ms: int) -> None:
        """Remember a request."""
        is_old = now_ms - self._newer_since_ms >= REMEMBERED_MS
        if is_old or self._newer_weight >= REQUESTS_MAX:
            self._older = self._newer
            self._older_since_ms = self._newer_since_ms
            self._newer = {}
            self._newer_since_ms = now_ms
            self._shared_topics = {}
            self._newer_weight = 0
        shared = self._shared_topics.get(topics)
        if shared is None:
            shared = self._shared_topics[topics] = topics
            self._newer_weight += _TOPIC_WEIGHT * len(topics)
        self._newer[key] = shared
        self._newer_weight += 1
