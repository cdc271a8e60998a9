"""Recognizes the retry of a request that this broker has stored, so that no line is stored twice.

Neither Loki's push nor OTLP has a request id, so a retry is known by a digest of its user, its
topic and its content. Equal content proves a retry only if every line has its own timestamp.

Even then, a request is *ambiguous* if all its lines have one timestamp that is a whole millisecond.
A logger without batching sends such equal requests when a loop logs the same text. An ambiguous
request is a retry only if the sender of an equal one has gone away before the response, and each
such loss excuses one retry.

The usual retry follows a timeout: the sender disconnects, although the first request may already
have been appended. A request is therefore stored by a task of its own, which outlives the call. The
retry waits for that task, and is stored itself unless the task has stored every line.
"""

import asyncio
from collections.abc import Awaitable, Callable
from hashlib import sha256
from typing import Any

from millstream.transport.tracebacks import release_traceback
from millstream_protocol.errors import ServiceError
from millstream_server.logs.ingestion.lost_responses import LostResponses
from millstream_server.logs.ingestion.shared_batches import SharedBatches
from millstream_server.logs.ingestion.stored_requests import StoredRequests, TopicIds
from millstream_server.logs.ingestion.writer import LineSource, LineStore, LineWriter
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.transport.client_tasks import start_subtask

# Hashing this much takes less than a millisecond.
_ON_LOOP_BYTES_MAX = 256 * 1024
_KEY_BYTES = 16


class Attempt:
    """A request that is being stored."""

    __slots__ = ("is_ambiguous", "is_lost", "is_recognizable", "key", "settled", "stored_in")

    def __init__(self) -> None:
        #: Empty until the content has been hashed.
        self.key = b""
        self.is_recognizable = True
        #: The protocol sets this if all lines have one timestamp that is a whole millisecond.
        self.is_ambiguous = False
        #: True if the sender has gone away before the response.
        self.is_lost = False
        #: The topics, once this request or the one that it retries has stored every line.
        self.stored_in: TopicIds = ()
        #: Set when the request has ended, or has been excluded.
        self.settled = asyncio.Event()

    def exclude(self) -> None:
        """Let equal requests be stored too, because a line is invalid or has no timestamp."""
        self.is_recognizable = False
        self.settled.set()


class RetryFilter:
    """Stores the requests of one protocol, except retries."""

    def __init__(self, store: LineStore, count_retry: Callable[[], None]) -> None:
        self.store = store
        self._count_retry = count_retry
        self._shared = SharedBatches(store.publisher.publish_lines)
        self._stored = StoredRequests()
        self._in_progress: dict[bytes, Attempt] = {}
        self._lost: LostResponses[Attempt] = LostResponses()
        self._abandoned: set[asyncio.Task[Any]] = set()

    async def store_once[Response](
        self,
        caller: Caller,
        topic: str,
        content: bytes,
        memory_bytes: int,
        write: Callable[[LineWriter, Attempt], Awaitable[Response]],
    ) -> Response | None:
        """Return the result of ``write``, or None for a retry. ``topic`` is empty if the content
        determines the topics. Raises ServiceError."""
        if caller.deadline_s is not None:
            caller = caller._replace(deadline_s=None)
        attempt = Attempt()
        task = start_subtask(self._run(attempt, caller, topic, content, memory_bytes, write))
        try:
            await attempt.settled.wait()
        except asyncio.CancelledError:
            attempt.is_lost = True
            self._note_if_lost(attempt)
            self._abandoned.add(task)
            task.add_done_callback(self._forget)
            raise
        # The task has ended, unless the request is excluded. It is then cancelled with the call.
        try:
            return await task
        except ServiceError:
            release_traceback(task)
            raise

    async def _run[Response](
        self,
        attempt: Attempt,
        caller: Caller,
        topic: str,
        content: bytes,
        memory_bytes: int,
        write: Callable[[LineWriter, Attempt], Awaitable[Response]],
    ) -> Response | None:
        key = b""
        try:
            with self.store.writer(caller, memory_bytes, self._shared) as writer:
                if len(content) <= _ON_LOOP_BYTES_MAX:
                    key = _key_of(caller.principal, topic, content)
                else:
                    key = await asyncio.to_thread(_key_of, caller.principal, topic, content)
                # Only a loss that precedes this request can be the reason for it.
                lost = None
                if key in self._lost:
                    lost = self._lost.take(key, self.store.clock.monotonic_ms())
                attempt.key = key
                self._note_if_lost(attempt)
                if lost is not None or key in self._in_progress or key in self._stored:
                    attempt.stored_in = await self._topics_of_original(key, lost, writer)
                if attempt.stored_in:
                    self._count_retry()
                    return None
                self._in_progress.setdefault(key, attempt)
                response = await write(writer, attempt)
            if attempt.is_recognizable and not writer.rejected and writer.topic_ids:
                attempt.stored_in = writer.topic_ids
                if not attempt.is_ambiguous:
                    self._stored.add(key, writer.topic_ids, self.store.clock.monotonic_ms())
            return response
        finally:
            if self._in_progress.get(key) is attempt:
                del self._in_progress[key]
            attempt.settled.set()

    def _note_if_lost(self, attempt: Attempt) -> None:
        """Remember a loss. The sender may go away before or after the key is known."""
        if attempt.is_lost and attempt.key:
            self._lost.add(attempt.key, attempt, self.store.clock.monotonic_ms())

    async def _topics_of_original(
        self, key: bytes, lost: Attempt | None, writer: LineWriter
    ) -> TopicIds:
        """Wait for the request that this one may retry. Returns its topics if it has been stored,
        and otherwise nothing."""
        if lost is not None:
            await lost.settled.wait()
            if lost.stored_in and await _are_writable(lost.stored_in, writer):
                return lost.stored_in
        while True:
            topics = self._stored.topics_of(key, self.store.clock.monotonic_ms())
            if topics is not None and await _are_writable(topics, writer):
                return topics
            earlier = self._in_progress.get(key)
            if earlier is None or earlier.is_ambiguous or not earlier.is_recognizable:
                return ()
            await earlier.settled.wait()

    def _forget(self, task: asyncio.Task[Any]) -> None:
        """Drop a task whose sender is gone. The event loop logs an unexpected error."""
        self._abandoned.discard(task)
        error = None if task.cancelled() else task.exception()
        if isinstance(error, ServiceError):
            release_traceback(task)
        elif error is not None:
            raise error


def _key_of(user: str, topic: str, content: bytes) -> bytes:
    digest = sha256(ascii((user, topic)).encode())
    digest.update(content)
    return digest.digest()[:_KEY_BYTES]


async def _are_writable(topics: TopicIds, writer: LineWriter) -> bool:
    """Return False if a topic has been deleted since, or the user has lost its permission."""
    for name, topic_id in topics:
        target = await writer.target(LineSource(name, key=None, partition_key=b""))
        if isinstance(target, ServiceError) or target.topic_id != topic_id:
            return False
    return True
