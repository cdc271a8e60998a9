"""Reads the stored revocations for a worker, in a thread, so that its main loop never waits."""

import threading
import time
from collections import deque
from collections.abc import Iterable

from millstream import Consumer, MillstreamError, Producer, TopicPartition
from millstream._client.clock import Real
from millstream._errors import OffsetOutOfRangeError, PermissionDeniedError, TimedOutError
from millstream._loggers import get_logger
from millstream.celery._revocation_topic import ensure_revocation_topic, store_revocations
from millstream.celery._revocations import RevocationTable
from millstream.celery._settings import BrokerSettings
from millstream.celery._shared_topics import open_consumer
from millstream.celery._topics import Topics
from millstream.shared.untraced import untraced

_log = get_logger("millstream.celery")
_POLL_MS = 100
_RETRY_S = 1.0
_STALLED_S = 30.0
# A key that was stored this shortly before a command arrived belongs to that command.
_SAME_COMMAND_S = 60
# The most revocations that wait to be stored during an outage.
_UNCONFIRMED_MAX = 100_000


class RevocationReader:
    """Reads only on request, so a worker without countdowns and revocations never connects.

    The times of the attributes are monotonic.
    """

    def __init__(self, settings: BrokerSettings) -> None:
        self.table = RevocationTable()
        #: The table has all revocations that were stored before this time.
        self.complete_at = float("-inf")
        self._settings = settings
        self._topics = Topics(settings)
        self._consumer: Consumer | None = None
        # Revocations that the worker has received, with the times of their arrival since 1970.
        self._unconfirmed: deque[tuple[bytes, float]] = deque(maxlen=_UNCONFIRMED_MAX)
        self._requested = threading.Event()
        # Since when the thread has been working without progress.
        self._waiting_since: float | None = None
        self._is_closed = False
        self._has_warned = False
        threading.Thread(target=self._run, name="celery-revocations", daemon=True).start()

    def refresh(self) -> None:
        """Begin to advance ``complete_at`` to the present."""
        self._requested.set()

    def confirm(self, keys: Iterable[bytes]) -> None:
        """Begin to store the revocations of a command, unless its sender has done so. A sender in
        another language does not."""
        now = time.time()
        self._unconfirmed.extend((key, now) for key in keys)
        self._requested.set()

    @property
    def is_stalled(self) -> bool:
        """True if the topic has been unreadable for long."""
        since = self._waiting_since
        return since is not None and Real.monotonic() - since > _STALLED_S

    def close(self) -> None:
        """Let the thread disconnect and exit."""
        self._is_closed = True
        self._requested.set()

    def _run(self) -> None:
        while self._requested.wait() and not self._is_closed:
            self._requested.clear()
            started_at = Real.monotonic()
            if self._waiting_since is None:
                self._waiting_since = started_at
            try:
                self._catch_up()
                self._note_complete(started_at)
                self._store_unconfirmed()
                self._has_warned = False
            except PermissionDeniedError as error:
                # Waiting would not help, and countdowns must keep working with these permissions.
                self._warn("a revoked task with a countdown may run after a restart", error)
                self._disconnect()
                self._unconfirmed.clear()
                self._note_complete(started_at)
            except MillstreamError as error:
                self._warn("tasks with a countdown must wait", error)
                self._disconnect()
                threading.Event().wait(_RETRY_S)
                self._requested.set()
        self._disconnect()

    def _note_complete(self, started_at: float) -> None:
        self.complete_at = started_at
        self._waiting_since = None

    def _warn(self, consequence: str, error: MillstreamError) -> None:
        if not (self._has_warned or self._is_closed):
            self._has_warned = True
            _log.warning("cannot use the stored revocations, so %s: %s", consequence, error)

    def _disconnect(self) -> None:
        """The next request reads the topic from its start, because it may have been recreated."""
        consumer, self._consumer = self._consumer, None
        self._topics.forget()
        if consumer is not None:
            consumer.close()

    def _catch_up(self) -> None:
        partition = TopicPartition(ensure_revocation_topic(self._topics), 0)
        if self._consumer is None:
            self._consumer = open_consumer(self._settings, partition.topic)
            # Otherwise each revocation would be in the table twice, and displace another.
            table, next_offset = RevocationTable(), 0
        else:
            table, next_offset = self.table, self._consumer.position(partition)
        end = self._consumer.end_offsets([partition])[partition]
        if end < next_offset:
            raise OffsetOutOfRangeError(f"the topic {partition.topic} was recreated or truncated")
        progress_at = Real.monotonic()
        while self._consumer.position(partition) < end:
            for record in self._consumer.getmany(timeout_ms=_POLL_MS).get(partition, ()):
                if record.offset > next_offset:  # Retention has deleted records.
                    table.forget_until(record.timestamp_ms // 1000)
                table.add(record.key or b"", record.timestamp_ms // 1000)
                next_offset = record.offset + 1
                progress_at = self._waiting_since = Real.monotonic()
            if Real.monotonic() - progress_at > _STALLED_S:
                raise TimedOutError(f"could not read the topic {partition.topic}")
        self.table = table

    def _store_unconfirmed(self) -> None:
        received = [self._unconfirmed.popleft() for _ in range(len(self._unconfirmed))]
        if not received:
            return
        try:
            self._catch_up()  # A sender stores its revocations before it sends the command.
            self._waiting_since = None
            if missing := [
                key
                for key, received_s in received
                if not self.table.is_revoked_since(key, received_s - _SAME_COMMAND_S)
            ]:
                with untraced(Producer(self._settings.producer)) as producer:
                    store_revocations(missing, producer, self._topics)
        except MillstreamError:
            self._unconfirmed.extend(received)
            raise
