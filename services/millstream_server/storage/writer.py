"""Group commit: all appends of one event loop iteration are written together.

An append that needs no sync is written on the event loop, because that is faster than waking a
thread. All other work runs on the one thread of the log directory, which writes and syncs in the
same job. In measurements this was faster than running only the sync in an executor, and faster than
using several threads.

At most one job runs at a time, and work that arrives meanwhile goes into the next job. A job is a
list of rounds. A round writes its appends log by log, and then syncs each written log that is in
fsync mode. Other work, such as retention or a flush, runs between rounds, so it sees all appends
that were submitted to its log before it. Leader epochs that begin in the same job are saved
together, because thousands of them begin when a broker fails.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial

from msgspec import Struct

from millstream_server.runtime.system.interfaces import Executor
from millstream_server.storage.directory import LogDirectory
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.appends import AppendDone, StagedAppend
from millstream_server.storage.model.config import FlushMode
from millstream_server.storage.model.epochs import EpochHistory
from millstream_server.storage.model.errors import (
    MalformedAppendError,
    StorageError,
    WriterOverloadedError,
)

WorkDone = Callable[[object, StorageError | None], None]


class _WriterWork(Struct):
    log: Log
    action: Callable[[], object]
    done: WorkDone
    result: object = None
    error: StorageError | None = None


class _BeginEpoch(Struct):
    """A request to begin a leader epoch at the log end offset, which must equal ``at_offset`` if
    that is set."""

    log: Log
    epoch: int
    at_offset: int | None
    done: WorkDone
    result: object = None
    error: StorageError | None = None


class _LogRound(Struct):
    """The appends of one log in one round, and their results."""

    log: Log
    appends: list[StagedAppend]
    callbacks: list[AppendDone]
    size_bytes: int
    # How many leading appends a truncation has invalidated, and how many after them were written.
    stale: int = 0
    written: int = 0
    synced_end_offset: int = 0
    # The error that stopped the remaining appends. After a failed sync, it applies to all of them.
    error: StorageError | None = None

    def extend(self, later: _LogRound) -> None:
        self.appends += later.appends
        self.callbacks += later.callbacks
        self.size_bytes += later.size_bytes


# The maximum number of logs that one background job flushes. Appends wait for that job, so it must
# be short.
_FLUSHED_TOGETHER = 200
_Step = dict[Log, _LogRound] | _WriterWork | _BeginEpoch


class DirectoryWriter:
    """Runs all writes to a log directory, in order. Call every method on the event loop."""

    def __init__(
        self,
        directory: LogDirectory,
        executor: Executor,
        soon: Callable[[Callable[[], None]], None],
        *,
        timer: Callable[[], float] = time.perf_counter,
        observe_flush: Callable[[float], None] | None = None,
    ) -> None:
        """``executor`` must have one thread and be used for nothing else. ``soon`` is
        ``Soon.add``. ``observe_flush`` is called on the event loop with the duration of each round
        of syncs, in seconds."""
        self._directory = directory
        self._config = directory.config
        self._executor = executor
        self._timer = timer
        self._observe_flush = observe_flush
        self._soon = soon
        # The steps of the next job, and the round that will follow them.
        self._waiting: list[_Step] = []
        self._round: dict[Log, _LogRound] = {}
        # The appends that wait for ``_commit``.
        self._submitted: dict[Log, _LogRound] = {}
        self._running = False
        self._waiting_bytes = 0
        self._idle_callbacks: list[Callable[[], None]] = []
        # The monotonic time since which each log's recovery point has been below its end offset.
        self._behind_since_ms: dict[Log, int] = {}
        # True while a flush that ``maintain`` started is running.
        self._maintaining = False
        self._flush_seconds: list[float] = []
        # The callback of each log for records that are written but not yet synced.
        self._listeners: dict[Log, Callable[[int], None]] = {}
        # The number of unfinished jobs and epoch changes of each log.
        self._jobs: dict[Log, int] = {}

    @property
    def waiting_bytes(self) -> int:
        """The size of the appends that are submitted and not yet completed."""
        return self._waiting_bytes

    def admit(self, size_bytes: int) -> None:
        """Check that an append may be staged. Raises WriterOverloadedError if too many bytes are
        waiting for the disk, and DirectoryOfflineError."""
        self._directory.health.check()
        waiting = self._waiting_bytes
        if waiting and waiting + size_bytes > self._config.waiting_bytes_max:
            raise WriterOverloadedError(f"{waiting} bytes are already waiting for the disk")

    def submit(self, log: Log, staged: StagedAppend, done: AppendDone) -> None:
        """Queue an append for the next group commit.

        ``done(synced_end_offset, error)`` is called once the append is written and, in fsync mode,
        synced. It is never called from within this method.
        """
        if staged.key != log.key:
            raise ValueError("the append was staged by another log")
        self._waiting_bytes += staged.size_bytes
        if log in self._submitted:
            part = self._submitted[log]
            part.appends.append(staged)
            part.callbacks.append(done)
            part.size_bytes += staged.size_bytes
        else:
            self._submitted[log] = _LogRound(log, [staged], [done], staged.size_bytes)
            self._soon(self._commit)

    def _commit(self) -> None:
        """Write the appends that need no sync, and pass the others to the thread."""
        for log in tuple(self._submitted):
            part = self._submitted.get(log)
            if part is None:  # a callback has started a job for the log
                continue
            if log.must_sync(log.end_offset) or log.writer.syncs_to_write(part.appends):
                self._leave_to_thread(log)
            # If the thread still has earlier appends of the log, ``_finish`` calls this again.
            elif log.in_flight <= len(part.appends):
                del self._submitted[log]
                try:
                    self._write(part)
                except Exception as error:  # noqa: BLE001 - after a bug, nothing may succeed
                    part.error = self._directory.health.fail("writing", error)
                self._settle(part)
                try:
                    _complete(part)
                except Exception:
                    self._soon(self._commit)  # a bug in a callback must not stall the other logs
                    raise
        if self._round:
            self._start()
        elif self._idle_callbacks:
            self._notify_if_idle()

    def _leave_to_thread(self, log: Log) -> None:
        part = self._submitted.pop(log)
        earlier = self._round.setdefault(log, part)
        if earlier is not part:
            earlier.extend(part)

    def run[T](
        self,
        log: Log,
        job: Callable[[], T],
        done: Callable[[T | None, StorageError | None], None],
    ) -> None:
        """Run a job that changes the log's files, such as ``retain``, ``delete_before``, ``flush``
        or ``truncate_to``, after all work submitted for that log. ``done`` is never called from
        within this method."""
        self._add_job(_WriterWork(log, job, done))  # type: ignore[arg-type]

    def _add_job(self, job: _WriterWork | _BeginEpoch) -> None:
        if job.log in self._submitted:
            self._leave_to_thread(job.log)
        self._close_round()
        self._waiting.append(job)
        self._jobs[job.log] = self._jobs.get(job.log, 0) + 1
        self._start()

    def _close_round(self) -> None:
        if self._round:
            self._waiting.append(self._round)
            self._round = {}

    def has_jobs(self, log: Log) -> bool:
        """Return True while a log has unfinished jobs or epoch changes. They may still change its
        end offset, and may even lower it."""
        return log in self._jobs

    def begin_epoch(
        self,
        log: Log,
        epoch: int,
        done: Callable[[int | None, StorageError | None], None],
        *,
        at_offset: int | None = None,
    ) -> None:
        """Durably begin a leader epoch at the log end offset, after the log's earlier work.

        No append can be staged until this has finished. ``done`` receives the start offset of the
        epoch. If ``at_offset`` is given and differs from the log end offset, records of an earlier
        epoch were not written, and ``done`` receives a MalformedAppendError instead.
        """
        log.epoch_pending = True

        def begun(start_offset: object, error: StorageError | None) -> None:
            log.epoch_pending = False
            assert start_offset is None or isinstance(start_offset, int)
            done(start_offset, error)

        self._add_job(_BeginEpoch(log, epoch, at_offset, begun))

    def maintain(self, now_ms: int) -> None:
        """Sync page-cache logs in the background and advance recovery points. Call this about once
        a second, with monotonic time."""
        if self._directory.health.failure is not None:
            return
        behind: dict[Log, int] = {}
        due: list[Log] = []
        # These logs join a flush early, so that they share its write of the checkpoint.
        half_due: list[Log] = []
        for log in self._directory.all_logs():
            if log.failure is not None or log.written_end_offset == log.recovery_point:
                continue
            since = behind[log] = self._behind_since_ms.get(log, now_ms)
            delay_ms = self._flush_delay_ms(log)
            if now_ms - since >= delay_ms:
                due.append(log)
            elif 2 * (now_ms - since) >= delay_ms:
                half_due.append(log)
        self._behind_since_ms = behind
        if due and not self._maintaining:
            due.sort(key=behind.__getitem__)
            self._flush([*due, *half_due][:_FLUSHED_TOGETHER])

    def _flush(self, logs: Sequence[Log]) -> None:
        """Flush several logs in one job. Appends wait until it has finished."""
        self._maintaining = True

        def flush(log: Log) -> None:
            self._directory.health.begin_operation()
            # The next append fails with the same error and reports it.
            with suppress(StorageError):
                log.writer.advance_recovery_point()  # The job saves the checkpoint at its end.

        def flushed(_: object, error: StorageError | None) -> None:
            self._maintaining = False
            if error is None:
                for log in logs:
                    self._behind_since_ms.pop(log, None)

        jobs = [partial(flush, log) for log in logs]
        self.run(logs[0], lambda: self._directory.run_all(jobs), flushed)

    def _flush_delay_ms(self, log: Log) -> int:
        if log.config.flush_mode is FlushMode.FSYNC:
            return self._config.recovery_point_interval_ms
        if log.writer.unflushed_bytes >= self._config.recovery_point_bytes:
            return 0
        interval_ms = self._config.background_flush_interval_ms
        own_ms = log.config.background_flush_interval_ms
        return interval_ms if own_ms is None else min(interval_ms, own_ms)

    def listen(self, log: Log, listener: Callable[[int], None] | None) -> None:
        """Register a listener that receives a log's written end offset after each write of the
        thread and before its sync, on the event loop. None removes the listener."""
        if listener is None:
            self._listeners.pop(log, None)
        else:
            self._listeners[log] = listener

    def when_idle(self, callback: Callable[[], None]) -> None:
        """Call ``callback`` as soon as no work is queued or running, which may be immediately."""
        self._idle_callbacks.append(callback)
        self._notify_if_idle()

    def _notify_if_idle(self) -> None:
        if not (self._running or self._waiting or self._round or self._submitted):
            callbacks, self._idle_callbacks = self._idle_callbacks, []
            for callback in callbacks:
                callback()

    # -- jobs ------------------------------------------------------------------------------------
    def _start(self) -> None:
        if self._running or not (self._waiting or self._round):
            return
        self._close_round()
        steps, self._waiting = self._waiting, []
        self._running = True
        self._directory.health.begin_operation()
        self._executor.submit(partial(self._execute, steps), partial(self._finish, steps))

    def _execute(self, steps: list[_Step]) -> None:
        """Run the job on the writer thread. Storage errors are stored in the steps."""
        try:
            self._execute_steps(steps)
        finally:
            # This is not left to ``_finish``, because a busy event loop must not look like a
            # stalled disk.
            self._directory.health.end_operations()

    def _execute_steps(self, steps: list[_Step]) -> None:
        # After a failed append, the job writes nothing more to that log, because later appends
        # would leave a gap in the offsets. The event loop rolls them back afterwards (invariant
        # 20).
        failed: dict[Log, StorageError] = {}
        beginning: dict[Log, _BeginEpoch] = {}
        for step in steps:
            if beginning and not beginning.keys().isdisjoint(_logs_of(step)):
                self._begin_epochs(beginning)
                beginning = {}
            if isinstance(step, _BeginEpoch):
                beginning[step.log] = step
            elif isinstance(step, _WriterWork):
                self._directory.health.begin_operation()
                try:
                    step.log.check()
                    step.result = step.action()
                except StorageError as error:
                    step.error = error
            else:
                # Written files stay open until they are synced, so limit the number of logs per
                # round.
                parts, together = list(step.values()), max(1, self._config.open_files_max // 2)
                for first in range(0, len(parts), together):
                    self._execute_round(parts[first : first + together], failed)
        if beginning:
            self._begin_epochs(beginning)
        self._directory.health.begin_operation()
        try:
            self._directory.save_checkpoints()
        except StorageError:
            # The appends are safe without the checkpoint. Later operations will find the directory
            # offline.
            pass

    def _begin_epochs(self, beginning: dict[Log, _BeginEpoch]) -> None:
        histories: dict[Log, EpochHistory] = {}
        for log, step in beginning.items():
            try:
                log.check()
                end = log.written_end_offset
                if step.at_offset is not None and end != step.at_offset:
                    raise MalformedAppendError(
                        f"leader epoch {step.epoch} begins at offset {step.at_offset}, "
                        f"but the log ends at {end}"
                    )
                histories[log] = log.epochs_with(step.epoch)
            except StorageError as error:
                step.error = error
        self._directory.health.begin_operation()
        try:
            self._directory.begin_epochs(histories)
        except StorageError as error:
            for log in histories:
                beginning[log].error = error
            return
        for log, history in histories.items():
            beginning[log].result = history.entries[-1].start_offset

    def _execute_round(self, rounds: list[_LogRound], failed: dict[Log, StorageError]) -> None:
        written, syncs = [], []
        for part in rounds:
            log = part.log
            part.error = failed.get(log)
            if part.error is None:
                self._directory.health.begin_operation()
                self._write(part)
            if part.written and log in self._listeners:
                written.append((log, log.generation, log.written_end_offset))
            if part.written and log.must_sync(log.written_end_offset):
                syncs.append(partial(self._sync, part))
        if written:  # A leader pushes the records to its followers during the sync.
            self._executor.post(partial(self._call_listeners, written))
        if syncs:
            began = self._timer()
            self._directory.run_all(syncs)
            self._flush_seconds.append(self._timer() - began)
        for part in rounds:
            if part.error is not None:
                failed[part.log] = part.error

    def _write(self, part: _LogRound) -> None:
        log, appends = part.log, part.appends
        while appends and appends[0].generation != log.generation:
            appends = appends[1:]
            part.stale += 1
        try:
            part.written, part.error = log.writer.write(appends)
        except StorageError as error:
            part.error = error

    def _sync(self, part: _LogRound) -> None:
        self._directory.health.begin_operation()
        try:
            part.log.writer.sync()
        except StorageError as error:
            part.written, part.error = 0, error

    def _call_listeners(self, written: list[tuple[Log, int, int]]) -> None:
        for log, generation, written_end in written:
            listener = self._listeners.get(log)
            # A different generation means that the log was truncated after this write.
            if listener is not None and log.generation == generation:
                listener(written_end)

    def _finish(self, steps: list[_Step], _: None, error: BaseException | None) -> None:
        """Finish a job on the event loop: update the logs, start the next job, and run the
        callbacks."""
        self._running = False
        # An unexpected exception is a bug, so no callback may report success.
        if error is not None:
            _fail_all(steps, self._directory.health.fail("writing", error))
        for step in steps:
            if isinstance(step, dict):
                for part in step.values():
                    self._settle(part)
            else:
                self._job_done(step.log)
        self._report_flushes()
        self._start()
        if self._submitted:
            self._soon(self._commit)
        for step in steps:
            if isinstance(step, dict):
                for part in step.values():
                    _complete(part)
            else:
                step.done(step.result, step.error)
        if self._idle_callbacks:
            self._notify_if_idle()

    def _job_done(self, log: Log) -> None:
        log.trim_producers()
        left = self._jobs[log] - 1
        if left:
            self._jobs[log] = left
        else:
            del self._jobs[log]

    def _settle(self, part: _LogRound) -> None:
        """Update the log. After an error, the appends that were staged later fail too."""
        log = part.log
        log.in_flight -= part.written
        part.synced_end_offset = log.synced_end_offset
        if part.error is not None:
            log.undo_staged()
            for step in (*self._waiting, self._round, self._submitted):
                if isinstance(step, dict) and (later := step.pop(log, None)) is not None:
                    part.extend(later)
        self._waiting_bytes -= part.size_bytes

    def _report_flushes(self) -> None:
        seconds, self._flush_seconds = self._flush_seconds, []
        if self._observe_flush is not None:
            for duration_s in seconds:
                self._observe_flush(duration_s)


def _logs_of(step: _Step) -> Iterable[Log]:
    return step.keys() if isinstance(step, dict) else (step.log,)


def _complete(part: _LogRound) -> None:
    """Call the callbacks of a round's appends, in order."""
    if part.written == len(part.callbacks):
        for done in part.callbacks:
            done(part.synced_end_offset, None)
        return
    error = part.error or StorageError("the log was truncated before the append was written")
    for number, done in enumerate(part.callbacks, -part.stale):
        done(part.synced_end_offset, None if 0 <= number < part.written else error)


def _fail_all(steps: list[_Step], failure: StorageError) -> None:
    for step in steps:
        if isinstance(step, dict):
            for part in step.values():
                part.written, part.error = 0, failure
        else:
            step.result, step.error = None, failure
