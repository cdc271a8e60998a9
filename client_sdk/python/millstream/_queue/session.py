"""Does the network I/O of a queue's consumer: one ``Receive`` and one ``Acknowledge`` at a time."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Protocol

from millstream._client import methods
from millstream._client.async_client import AsyncClient
from millstream._client.cluster import ClusterChange
from millstream._client.fork import fork_error, watch_forks
from millstream._client.retry import DENIAL_PAUSE_MS, PAUSE_MS_MAX
from millstream._client.timed_lock import hold_within
from millstream._consumer.waiters import Waiters
from millstream._errors import (
    ClientClosedError,
    InternalServerError,
    InvalidRequestError,
    MillstreamError,
    PermissionDeniedError,
    TimedOutError,
    UnknownGroupError,
    UnknownTopicError,
)
from millstream._loggers import get_logger
from millstream._queue.arguments import QueueArguments
from millstream._queue.job import Job, Outbox
from millstream._queue.job_schemas import JobSchemas
from millstream._queue.member import NEVER, AcknowledgeCall, QueueMember
from millstream._queue.prefetch import Prefetch
from millstream._queue.topics import missing_topics
from millstream._queue.warnings import Warnings
from millstream.record.queue_limits import topic_count_problem
from millstream.v1 import queue_service_pb2 as pb

_log = get_logger("millstream.queue")
_POLL_MS = 5_000
# The time for a response to `Receive` after its wait, at least.
_RESPONSE_MS_MIN = 2_000
# How much longer than its timeout `receive` waits for a response that is due.
_GRACE_MS = 1_000
# How long a consumer tries to leave if it is in a hurry, or has no outcomes to report.
_LEAVE_MS = 3_000
# How long a shutdown may take before the consumer explains the wait.
_SILENT_MS = 1_000
# How often a consumer asks for a topic that the metadata does not show, in case that is outdated.
_MISSING_MS = 5_000
# So many jobs may wait for their handlers' records without delaying the next jobs.
_SENDING_JOBS_MAX = 32
# The supported release whose coordinators give a queue no dead-letter topic by themselves.
_DISCARDING_RELEASE = "0.7."


class Workers(Protocol):
    """The threads or tasks of one ``process`` call. The session calls them on its own loop."""

    concurrency: int
    shutdown_ms: int

    @property
    def busy(self) -> int:
        """The number of workers that are not waiting for a job."""

    @property
    def sending(self) -> int:
        """The number of jobs that only wait for the records that their handlers have sent."""

    def take_times(self) -> tuple[int, int]:
        """Return the number of jobs finished since the last call, and their milliseconds."""

    def wake(self) -> None:
        """Report that jobs are ready."""

    def cancel(self, job: Job) -> None:
        """Interrupt the handler of this job, if that is possible."""

    def end(self) -> None:
        """Let the idle workers exit, and interrupt the others if that is possible."""


class QueueSession:
    """One member's connection to its queue. Use it on one event loop, except where noted."""

    def __init__(
        self, arguments: QueueArguments, client: AsyncClient, schemas: JobSchemas | None = None
    ) -> None:
        self._arguments = arguments
        self._schemas = schemas
        self._client = client
        self.now_ms = client.now_ms
        self.outbox = Outbox(client.now_ms, self._wake_from_any_thread)
        self.member = QueueMember(arguments, self.outbox, client.random)
        self._warnings = Warnings(arguments.group)
        self._waiters = Waiters()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._starting = asyncio.Lock()
        self._acknowledging: asyncio.Task[None] | None = None
        self._receiving: asyncio.Task[None] | None = None
        self._receive_backoff = client.backoff()
        # The topics for which the queue has the settings of the arguments.
        self._configured: set[str] = set()
        # When to ask again for each topic that did not exist.
        self._missing: dict[str, int] = {}
        # An error that no retry fixes. The next waiting call raises it.
        self._failure: Exception | None = None
        self._workers: Workers | None = None
        self.is_stopping = False
        self.is_hurried = False
        self.is_closed = False
        self._has_disconnected = False

    # ---- from any thread, and from signal handlers

    def stop(self, *, hurry: bool = False) -> None:
        """End the current or next ``supply`` or ``wait_for_jobs``."""
        self.is_stopping = True
        self.is_hurried = self.is_hurried or hurry
        self._wake_from_any_thread()

    def _wake_from_any_thread(self) -> None:
        if self._loop is not None:
            with suppress(RuntimeError):  # The loop is closed.
                self._loop.call_soon_threadsafe(self._wake)

    def on_fork(self) -> None:
        """Leave the jobs to the parent, and make their methods raise ForkedError."""
        self._loop = None
        self.member.ready.clear()
        self.outbox.wake = _reject_in_child
        self.outbox.is_awake = False

    # ---- starting and closing

    async def start(self) -> None:
        """Connect, and configure the queue. Does nothing if that has already succeeded."""
        limit_ms = self._client.config.default_api_timeout_ms
        async with hold_within(self._starting, limit_ms, "start()") as timeout_ms:
            if self.is_closed:
                raise ClientClosedError("the consumer is closed")
            if self._acknowledging is not None:
                return
            await self._client.connect(timeout_ms)
            await self._configure(timeout_ms)
            self._client.check_usable()
            self._loop = asyncio.get_running_loop()
            self._client.cluster.subscribe(self._on_cluster_change)
            self._acknowledging = asyncio.create_task(self._acknowledge_forever())
            watch_forks(self)

    async def _configure(self, timeout_ms: int) -> None:
        call, group = self._client.call_group, self._arguments.group
        try:
            describe = pb.DescribeQueueRequest(group_id=group)
            described = await call(group, methods.DESCRIBE_QUEUE, describe, timeout_ms=timeout_ms)
            queue = described.queue
        except UnknownGroupError:
            queue = pb.Queue()
        topics = self._topics()
        # Later calls are for topics that the consumer has waited for, or for a new queue.
        unknown = [] if self._acknowledging else await missing_topics(self._client, topics)
        await self._recreate_dead_letter_topics(queue, timeout_ms)
        while (changes := self._changes(queue, topics)) is not None:
            try:
                changed = await call(group, methods.CONFIGURE_QUEUE, changes, timeout_ms=timeout_ms)
            except PermissionDeniedError as error:
                raise self._arguments.explained(error, changes) from None
            except UnknownTopicError as error:
                if error.details.get("topic") not in topics:
                    raise
                topics.remove(error.details["topic"])
                self._note_missing(error.details["topic"])
            else:
                queue = pb.Queue(settings=changed.settings)
                break
        if problem := topic_count_problem(len(topics)):
            raise InvalidRequestError(problem)
        self.member.use_settings(queue.settings)
        self._configured.update(topics)
        for topic in unknown:
            if topic in topics:
                self._warnings.new_topic(topic, self.now_ms())

    def _changes(self, queue: pb.Queue, topics: list[str]) -> pb.ConfigureQueueRequest | None:
        nodes = self._client.cluster.nodes.values()
        is_old = any(node.version.startswith(_DISCARDING_RELEASE) for node in nodes)
        # Too many topics must create none. A trial names them all, to find those that stay missing.
        is_trial = topic_count_problem(len(topics)) is not None
        changes = self._arguments.changes(queue, topics, names_default=is_old or is_trial)
        if changes is not None:
            changes.validate_only = is_trial
        return changes

    async def _recreate_dead_letter_topics(self, queue: pb.Queue, timeout_ms: int) -> None:
        """Set the deleted dead-letter topics again. Jobs can be processed even if this fails."""
        routes, group = self._arguments.kept_dead_letter_topics(queue), self._arguments.group
        for name in await missing_topics(self._client, sorted(set(routes.values()))):
            request = pb.ConfigureQueueRequest(
                group_id=group,
                dead_letter_topics={source: name for source in routes if routes[source] == name},
            )
            try:
                await self._client.call_group(
                    group, methods.CONFIGURE_QUEUE, request, timeout_ms=timeout_ms
                )
            except (PermissionDeniedError, UnknownTopicError) as error:
                self._warnings.missing_dead_letter_topic(name, error, self.now_ms())

    def _note_missing(self, topic: str) -> None:
        """Stop asking for a topic until the metadata shows that it was created."""
        self._warnings.missing_topic(topic, self.now_ms())
        self._configured.discard(topic)  # The queue may forget the dead-letter topic meanwhile.
        is_created = self._client.use_topic(topic) is not None
        self._missing[topic] = self.now_ms() + (PAUSE_MS_MAX if is_created else _MISSING_MS)

    def _on_cluster_change(self, change: ClusterChange) -> None:
        if change.restored:
            self._configured.clear()
        for topic in change.topics:
            self._missing.pop(topic.name, None)
        self._waiters.wake()

    async def close(self, timeout_ms: int | None) -> None:
        """Release all jobs, leave the group, and disconnect."""
        if self.is_closed:
            return
        self.is_closed = True
        try:
            if self._workers is not None:
                self.stop(hurry=True)
                await self._wait(lambda: self._workers is None, NEVER)
            # A consumer that is still leaving has already waited for the cluster in vain.
            elif self._acknowledging is not None and not self.member.is_leaving:
                limit_ms = self._client.config.request_timeout_ms
                await self._leave(limit_ms if timeout_ms is None else timeout_ms)
        finally:
            tasks = [task for task in (self._acknowledging, self._receiving) if task is not None]
            for task in tasks:
                task.cancel()
            await self._client.close()
            await asyncio.gather(*tasks, return_exceptions=True)
            self._has_disconnected = True
            self._waiters.close()

    async def wait_until_closed(self, timeout_ms: int | None) -> None:
        """Wait for another caller's ``close``, by default for up to request.timeout.ms."""
        limit_ms = self._client.config.request_timeout_ms if timeout_ms is None else timeout_ms
        await self._wait(lambda: self._has_disconnected, self.now_ms() + limit_ms)

    async def _leave(self, timeout_ms: int) -> None:
        member = self.member
        await self._stop_receiving()
        member.leave()
        self._failure = None
        self._waiters.wake()
        reported, start_ms = member.reported, self.now_ms()

        def has_left() -> bool:
            return not member.is_leaving or self._failure is not None

        await self._wait(has_left, start_ms + min(timeout_ms, _LEAVE_MS))
        await self._wait(
            lambda: has_left() or self.is_hurried or member.confirmed >= reported,
            start_ms + timeout_ms,
        )
        if member.confirmed < reported:
            _log.warning(
                "the outcomes of the last jobs were not confirmed, so they may run again, or "
                "become dead letters if this was their last attempt: %s",
                self._failure or "the coordinator did not respond in time",
            )

    # ---- the application's calls

    async def wait_for_jobs(self, max_records: int, timeout_ms: int | None) -> bool:
        """Receive until jobs are ready. Returns False after the timeout or ``stop``."""
        await self.start()
        self._check_not_processing()
        deadline_ms = NEVER if timeout_ms is None else self.now_ms() + timeout_ms
        has_asked = False
        while not self.is_stopping:
            self._raise_failure()
            if self.member.ready:
                return True
            left_ms = deadline_ms - self.now_ms()
            if left_ms <= -_GRACE_MS or (left_ms <= 0 and has_asked and self._receiving is None):
                return False
            if self._receiving is None:
                self._start_receiving(max_records, max(1, min(left_ms, _POLL_MS)))
            has_asked = True
            await self._changed(deadline_ms + _GRACE_MS)
        self.is_stopping = False
        # The application may not call again, and must not hold jobs that it has never seen.
        await self._stop_receiving()
        self.member.give_back_ready()
        self._waiters.wake()
        return False

    async def flush(self, timeout_ms: int | None) -> None:
        """Wait until all outcomes so far are confirmed. Raises TimedOutError."""
        await self.start()
        self.member.collect()
        self._waiters.wake()
        reported = self.member.reported
        deadline_ms = NEVER if timeout_ms is None else self.now_ms() + timeout_ms
        while self.member.confirmed < reported:
            self._raise_failure()
            if self.now_ms() >= deadline_ms:
                raise TimedOutError("the outcomes of some jobs are not confirmed yet")
            await self._changed(deadline_ms)

    async def supply(self, workers: Workers) -> None:
        """Receive jobs for the workers until ``stop``. Then let them finish, and leave."""
        try:
            await self.start()
            self._check_not_processing()
        except BaseException:
            workers.end()
            raise
        self._workers = workers
        try:
            await self._receive_for(workers)
        finally:
            try:
                await self._shut_down(workers)
            finally:
                self._workers = None
                self.is_stopping = self.is_hurried = False
                self._waiters.wake()

    async def _receive_for(self, workers: Workers) -> None:
        member, prefetch = self.member, Prefetch(workers.concurrency)
        stalls = member.stalls
        workers.wake()
        while not self.is_stopping:
            self._raise_failure()
            prefetch.add(*workers.take_times())
            # Without a second attempt, prefetched jobs would become dead letters with their worker.
            if member.stalls != stalls or member.attempts_max == 1:
                stalls = member.stalls
                prefetch.reset()
            sending = 0 if member.attempts_max == 1 else min(workers.sending, _SENDING_JOBS_MAX)
            # A handler may report the outcome itself, and continue to run.
            held = max(member.open_count - sending, workers.busy)
            if self._receiving is None and (wanted := prefetch.wanted(held, member.job_bytes)):
                self._start_receiving(wanted, _POLL_MS)
            await self._changed(NEVER)

    async def _shut_down(self, workers: Workers) -> None:
        self.is_stopping = True
        deadline_ms = self.now_ms() + workers.shutdown_ms

        def is_over() -> bool:
            is_idle = not (workers.busy or workers.sending)
            return self.is_hurried or is_idle or self.now_ms() >= deadline_ms

        try:
            await self._stop_receiving()
            self.member.give_back_ready()
            self._waiters.wake()
            await self._wait(is_over, min(deadline_ms, self.now_ms() + _SILENT_MS))
            if not is_over():
                _log.warning(
                    "stopping: waiting up to %g s for the running jobs (%d)",
                    workers.shutdown_ms / 1000,
                    workers.busy + workers.sending,
                )
                await self._wait(is_over, deadline_ms)
            self.member.leave(is_shutdown=True)
        finally:
            workers.end()
        await self._leave(max(_LEAVE_MS, deadline_ms - self.now_ms()))

    def _check_not_processing(self) -> None:
        if self._workers is not None:
            raise InvalidRequestError(
                "this consumer is already in process(); set its concurrency to run more jobs"
            )

    def _raise_failure(self) -> None:
        self._client.check_usable()
        failure, self._failure = self._failure, None
        if failure is not None:
            raise failure

    # ---- waiting

    def _wake(self) -> None:
        self.member.collect()
        self._waiters.wake()

    def _changed(self, deadline_ms: int) -> "asyncio.Future[None]":
        """Return a future that completes after any change, and at the deadline at the latest."""
        return self._waiters.add(None if deadline_ms >= NEVER else deadline_ms - self.now_ms())

    async def _wait(self, condition: Callable[[], object], deadline_ms: int) -> None:
        while not condition() and self.now_ms() < deadline_ms:
            await self._changed(deadline_ms)

    # ---- Receive

    def _start_receiving(self, max_records: int, wait_ms: int) -> None:
        if self.is_closed:
            raise ClientClosedError("the consumer is closed")
        self._receiving = asyncio.create_task(self._receive(max_records, wait_ms))

    async def _stop_receiving(self) -> None:
        if (receiving := self._receiving) is not None:
            receiving.cancel()
            await asyncio.wait((receiving,))
            if self._receiving is receiving:  # It was cancelled before it began.
                self._receiving = None

    async def _receive(self, max_records: int, wait_ms: int) -> None:
        """Make one attempt to receive jobs. After a failure, pause before the next one."""
        try:
            deadline_ms = self.now_ms() + wait_ms
            await self._wait(lambda: self.member.may_receive and self._topics(), deadline_ms)
            if not self._configured.issuperset(self._topics()):
                await self._configure(self._client.config.request_timeout_ms)
            topics = [name for name in self._topics() if name in self._configured]
            if topics and self.member.may_receive:
                await self._call_receive(topics, max_records, max(1, deadline_ms - self.now_ms()))
                self._receive_backoff.reset()
        except MillstreamError as error:
            if _is_temporary(error):
                self._warnings.failed(error, self.now_ms())
                pause_ms = max(self._receive_backoff.next_whole_ms(), error.retry_after_ms)
                await asyncio.sleep(pause_ms / 1000)
            else:
                self._failure = error
        except Exception as error:  # noqa: BLE001 - raised by the waiting call
            self._failure = error
        finally:
            self._receiving = None
            self._waiters.wake()

    def _topics(self) -> list[str]:
        now_ms = self.now_ms()
        return [
            name for name in self._arguments.topics if self._missing.get(name, now_ms) <= now_ms
        ]

    async def _call_receive(self, topics: list[str], max_records: int, wait_ms: int) -> None:
        client, member, sent_ms = self._client, self.member, self.now_ms()
        request = member.receive_request(
            topics, client.config.client_id, max_records, wait_ms, sent_ms
        )
        timeout_ms = wait_ms + max(_RESPONSE_MS_MIN, member.call_timeout_ms)
        try:
            response = await client.call_group_once(
                request.group_id, methods.RECEIVE, request, timeout_ms
            )
            if self._schemas is not None:
                # The locks are not renewed yet. A failure returns the jobs, and costs no attempt.
                await self._schemas.look_up(response, response.lock_duration_ms // 3)
        except UnknownTopicError as error:
            self._note_missing(error.details.get("topic", topics[0]))
            return
        except BaseException:
            member.abandon(request.lock_id)
            self._waiters.wake()
            raise
        now_ms = self.now_ms()
        self._warnings.succeeded(response.problems, now_ms)
        member.received(request.lock_id, response, sent_ms, now_ms)
        if self._workers is not None and member.ready:
            self._workers.wake()

    # ---- Acknowledge

    async def _acknowledge_forever(self) -> None:
        member, backoff = self.member, self._client.backoff()
        while True:
            stalls = member.stalls
            for job in member.tick(self.now_ms()):
                if self._workers is not None:
                    self._workers.cancel(job)
            if member.stalls != stalls:
                self._waiters.wake()
            call = member.next_call(self.now_ms())
            if call is None:
                await self._changed(member.next_tick_ms())
                continue
            try:
                await self._acknowledge(call)
            except Exception as error:  # noqa: BLE001 - raised by the waiting call
                member.retry(call)
                if isinstance(error, MillstreamError) and _is_temporary(error):
                    self._warnings.failed(error, self.now_ms())
                    pause_ms = max(backoff.next_whole_ms(), error.retry_after_ms)
                else:
                    self._failure = error
                    self._waiters.wake()
                    pause_ms = DENIAL_PAUSE_MS
                await asyncio.sleep(pause_ms / 1000)
            else:
                backoff.reset()
                self._waiters.wake()

    async def _acknowledge(self, call: AcknowledgeCall) -> None:
        member, request = self.member, call.request
        try:
            response = await self._client.call_group_once(
                request.group_id, methods.ACKNOWLEDGE, request, member.call_timeout_ms
            )
        except UnknownGroupError:
            self._configured.clear()
            member.queue_deleted(call)
        except InvalidRequestError as error:
            if not call.renewals:
                raise
            self._warnings.no_renewals(error, self.now_ms())
            member.skip_renewals(self.now_ms())
        else:
            self._warnings.succeeded((), self.now_ms())
            member.confirm(call, response)


def _is_temporary(error: MillstreamError) -> bool:
    return error.retriable or isinstance(error, InternalServerError)


def _reject_in_child() -> None:
    raise fork_error("job")
