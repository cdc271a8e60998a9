"""The constructor and the other parts that the blocking and the asyncio consumer share."""

import os
import socket
import weakref
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, Generic, Unpack

from millstream._client.async_client import AsyncClient, OpenChannel
from millstream._client.clock import Clock
from millstream._client.config import QueueConsumerConfig
from millstream._client.durations import Duration
from millstream._client.loop_thread import LoopThread
from millstream._client.malloc import tune_malloc
from millstream._client.options import QueueConsumerOptions
from millstream._client.process_exit import watch_exit
from millstream._client.retry import Random
from millstream._client.value_types import V
from millstream._fetch.decode import Deserializers
from millstream._queue.arguments import Default, check_arguments, check_option_names
from millstream._queue.handlers import deserialize, fail
from millstream._queue.job import Job
from millstream._queue.job_schemas import JobSchemas
from millstream._queue.session import QueueSession
from millstream._typed.topic import Topic, codecs_of, topic_name

# How long a consumer that was never closed tries to report its last outcomes.
_LAST_MS = 5_000


class BaseQueueConsumer(Generic[V]):
    """A session, and the thread that runs it."""

    def __init__(
        self,
        topics: str | Topic[V] | Sequence[str | Topic[V]],
        *,
        group: str = "",  # Required. The default lets the error for `group_id=` be a helpful one.
        priorities: Mapping[str, int] | None = None,
        dead_letters: str | Default | None = Default.DEAD_LETTERS,
        max_attempts: int | None = None,
        lock_duration: Duration | None = None,
        max_processing_time: Duration | None = "1h",
        retry_delay: Duration = "1s",
        retry_delay_max: Duration = "10m",
        config: Mapping[str, Any] | None = None,
        clock: Clock | None = None,
        chance: Random | None = None,
        open_channel: OpenChannel | None = None,
        **options: Unpack[QueueConsumerOptions],
    ) -> None:
        """Create a member of the queue ``group``, without connecting.

        The jobs of a ``Topic`` have instances of its class as their values.

        ``priorities`` gives some of the topics a number. This consumer receives the waiting jobs of
        lower numbers first, and a topic that is left out has 0.

        Three arguments change the queue for all its workers. If one is not given, the queue keeps
        its value. ``dead_letters`` is the topic for jobs that have failed for good; a new queue
        uses ``TOPIC.failed``, and None discards them. ``max_attempts`` is 5 for a new queue.
        ``lock_duration``, 30 s for a new queue, is how long the jobs of a dead worker wait.

        The consumer renews a job's lock for up to ``max_processing_time``, and then fails the
        attempt. None means no limit. A failed job is retried after ``retry_delay``. Each further
        delay is four times as long, up to ``retry_delay_max``, and up to 20% shorter at random.

        Durations are seconds, timedeltas, or text such as ``"90s"``. Pass the settings of
        ``QueueConsumerConfig`` as keyword arguments, or in ``config`` with Kafka's dotted names.
        """
        check_option_names(options)
        given: Any = topics if isinstance(topics, list | tuple | set) else [topics]
        codecs = codecs_of(given)
        arguments = check_arguments(
            list(map(topic_name, given)) if codecs else topics,  # type: ignore[arg-type]
            group,
            priorities=priorities,
            dead_letters=dead_letters,
            max_attempts=max_attempts,
            lock_duration=lock_duration,
            max_processing_time=max_processing_time,
            retry_delay=retry_delay,
            retry_delay_max=retry_delay_max,
        )
        settings = self._adapt(QueueConsumerConfig.resolve(config, **options))
        if not settings.client_id:
            settings = replace(settings, client_id=_default_client_id())
        if settings.tune_malloc:
            tune_malloc()
        client = AsyncClient(
            settings, clock=clock, random=chance, open_channel=open_channel, standby_watch=True
        )
        schemas = JobSchemas(client, codecs)
        self._deserializers = Deserializers(
            settings.key_deserializer, settings.value_deserializer, schemas.decoders
        )
        self._session = QueueSession(arguments, client, schemas if codecs else None)
        self._thread = LoopThread()
        self._has_own_channels = open_channel is None
        weakref.finalize(self, _close_soon, self._thread, self._session).atexit = False
        watch_exit(self)

    def _adapt(self, settings: QueueConsumerConfig) -> QueueConsumerConfig:
        """Return the settings for the session's thread."""
        return settings

    def stop(self) -> None:
        """Let ``process`` finish its running jobs and return, or ``receive`` return no jobs.

        If neither is in progress, this applies to the next call. It does not wait, and any thread,
        handler or signal handler may call it.
        """
        self._session.stop()

    def on_exit(self) -> None:
        """Report the last outcomes and leave the group, if the consumer is still open at exit."""
        if self._thread.is_running:
            self._thread.end(self._session.close(_LAST_MS))

    def _take(self, max_records: int) -> list[Job]:
        """Take ready jobs in the application's thread. Those that cannot be deserialized fail."""
        member, now_ms = self._session.member, self._session.now_ms
        deserializers = self._deserializers if any(self._deserializers) else None
        jobs: list[Job] = []
        try:
            while len(jobs) < max_records and (job := member.take(now_ms())) is not None:
                jobs.append(job)
                try:
                    if deserializers is not None:
                        deserialize(job, deserializers)
                except Exception as error:  # noqa: BLE001 - whatever the application raises
                    fail(job, error, member.attempts_max)
                    jobs.pop()
        except BaseException:  # After Ctrl-C, the locks would be renewed for jobs that never run.
            for job in jobs:
                job.give_back()
            raise
        return jobs

    def _time_left_ms(self, deadline_ms: int | None) -> int | None:
        return None if deadline_ms is None else max(0, deadline_ms - self._session.now_ms())

    def _deadline_ms(self, timeout: float | None) -> int | None:
        return None if timeout is None else self._session.now_ms() + int(timeout * 1000)


def _default_client_id() -> str:
    """Return a name that identifies this process. It is sent in a header, so it must be ASCII."""
    host = socket.gethostname().encode("ascii", "replace").decode()
    return f"{host}-{os.getpid()}"


def _close_soon(thread: LoopThread, session: QueueSession) -> None:
    """Close a consumer that was garbage collected. This must not wait, as it runs in any thread."""
    if thread.is_running:
        thread.call_soon(lambda: thread.end(session.close(_LAST_MS)))
