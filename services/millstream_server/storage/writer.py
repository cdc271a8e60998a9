"""Group commit: one job on the writer thread writes and syncs all pending appends.

Each log directory has one thread, which writes and syncs in the same job. In measurements this was
faster than running only the sync in an executor, and faster than using several threads.

At most one job runs at a time, and work that arrives meanwhile goes into the next job. A job is a
list of rounds. A round writes its appends log by log, and then syncs each written log that is in
fsync mode. Other work, such as retention or a flush, runs between rounds, so it sees all appends
that were submitted before it. Leader epochs that begin in the same job are saved together, because
thousands of them begin when a broker fails.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from msgspec import Struct, field

from millstream_server.runtime.system.interfaces import Executor, T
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


class _Append(Struct):
    log: Log
    staged: StagedAppend
    done: AppendDone


class _Work(Struct):
    log: Log
    action: Callable[[], object]
    done: WorkDone
    result: object = None
    error: StorageError | None = None


class _Begin(Struct):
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
    appends: list[_Append] = field(default_factory=list)
    # The appends that no truncation has invalidated, and how many of them were written.
    current: list[_Append] = field(default_factory=list)
    written: int = 0
    # The error that stopped the remaining appends. After a failed sync, it applies to all of them.
    error: StorageError | None = None


# The maximum number of logs that one background job flushes. Appends wait for that job, so it must
# be short.
_FLUSHED_TOGETHER = 200
_Step = dict[Log, _LogRound] | _Work | _Begin


class DirectoryWriter:
    """Runs all writes to a log directory, in order. Call every method on the event loop."""

    def __init__(
        self,
        directory: LogDirectory,
        executor: Executor,
        *,
        timer: Callable[[], float] = time.perf_counter,
        observe_flush: Callable[[float], None] | None = None,
    ) -> None:
        """``executor`` must have one thread and be used for nothing else. ``observe_flush`` is
        called on the event loop with the duration of each round of syncs, in seconds."""
        self._directory = directory
        self._config = directory.config
        self._executor = executor
        self._timer = timer
        self._observe_flush = observe_flush
        self._waiting: list[_Append | _Work | _Begin] = []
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
        self._waiting.append(_Append(log, staged, done))
        self._start()

    def write_now(self, log: Log, staged: StagedAppend) -> None:
        """Write an append on the event loop with ``log.write_now``, whose errors this raises.
        Allowed only while ``log.can_write_now`` is true."""
        log.write_now(staged)

    def run(
        self,
        log: Log,
        job: Callable[[], T],
        done: Callable[[T | None, StorageError | None], None],
    ) -> None:
        """Run a job that changes the log's files, such as ``retain``, ``delete_before``, ``flush``
        or ``truncate_to``, after all work submitted so far. ``done`` is never called from within
        this method."""
        self._add_job(_Work(log, job, done))  # type: ignore[arg-type]

    def _add_job(self, job: _Work | _Begin) -> None:
        self._waiting.append(job)
        self._jobs[job.log] = self._jobs.get(job.log, 0) + 1
        self._start()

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
        """Durably begin a leader epoch at the log end offset, after all work submitted so far.

        No append can be staged until this has finished. ``done`` receives the start offset of the
        epoch. If ``at_offset`` is given and differs from the log end offset, records of an earlier
        epoch were not written, and ``done`` receives a MalformedAppendError instead.
        """
        log.epoch_pending = True

        def begun(start_offset: object, error: StorageError | None) -> None:
            log.epoch_pending = False
            assert start_offset is None or isinstance(start_offset, int)
            done(start_offset, error)

        self._add_job(_Begin(log, epoch, at_offset, begun))

    def maintain(self, now_ms: int) -> None:
        """Sync page-cache logs in the background and advance recovery points. Call this about once
        a second, with monotonic time."""
        if self._directory.health.failure is not None:
            return
        behind: dict[Log, int] = {}
        due: list[Log] = []
        for log in self._directory.all_logs():
            if log.failure is not None or log.written_end_offset == log.recovery_point:
                continue
            since = behind[log] = self._behind_since_ms.get(log, now_ms)
            if now_ms - since >= self._flush_delay_ms(log):
                due.append(log)
        self._behind_since_ms = behind
        if due and not self._maintaining:
            due.sort(key=behind.__getitem__)
            self._flush(due[:_FLUSHED_TOGETHER])

    def _flush(self, logs: Sequence[Log]) -> None:
        """Flush several logs in one job. Appends wait until it has finished."""
        self._maintaining = True

        def flush(log: Log) -> None:
            self._directory.health.begin_operation()
            # The next append fails with the same error and reports it.
            with suppress(StorageError):
                log.writer.flush(save=False)  # The checkpoint is saved at the end of the job.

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
        """Register a listener that receives a log's written end offset after each write and before
        its sync, on the event loop. None removes the listener. ``write_now`` does not call it."""
        if listener is None:
            self._listeners.pop(log, None)
        else:
            self._listeners[log] = listener

    def when_idle(self, callback: Callable[[], None]) -> None:
        """Call ``callback`` as soon as no work is queued or running, which may be immediately."""
        if self._running or self._waiting:
            self._idle_callbacks.append(callback)
        else:
            callback()

    # -- jobs ------------------------------------------------------------------------------------
    def _start(self) -> None:
        if self._running or not self._waiting:
            return
        waiting, self._waiting = self._waiting, []
        steps: list[_Step] = []
        for item in waiting:
            if not isinstance(item, _Append):
                steps.append(item)
                continue
            if not steps or not isinstance(steps[-1], dict):
                steps.append({})
            rounds = steps[-1]
            assert isinstance(rounds, dict)
            rounds.setdefault(item.log, _LogRound(item.log)).appends.append(item)
        self._running = True
        self._directory.health.begin_operation()
        self._executor.submit(
            lambda: self._execute(steps), lambda _, error: self._finish(steps, error)
        )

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
        beginning: dict[Log, _Begin] = {}
        for step in steps:
            logs = step.keys() if isinstance(step, dict) else (step.log,)
            if beginning and any(log in beginning for log in logs):
                self._begin_epochs(beginning)
                beginning = {}
            if isinstance(step, _Begin):
                beginning[step.log] = step
            elif isinstance(step, _Work):
                self._directory.health.begin_operation()
                try:
                    step.log.files.check()
                    step.result = step.action()
                except StorageError as error:
                    step.error = error
            else:
                # Written files stay open until they are synced, so limit the number of logs per
                # round.
                parts, together = list(step.values()), max(1, self._config.open_files_max // 2)
                for first in range(0, len(parts), together):
                    self._execute_round(parts[first : first + together], failed)
        self._begin_epochs(beginning)
        self._directory.health.begin_operation()
        try:
            self._directory.save_checkpoints()
        except StorageError:
            # The appends are safe without the checkpoint. Later operations will find the directory
            # offline.
            pass

    def _begin_epochs(self, beginning: dict[Log, _Begin]) -> None:
        histories: dict[Log, EpochHistory] = {}
        for log, step in beginning.items():
            try:
                log.files.check()
                end = log.written_end_offset
                if step.at_offset is not None and end != step.at_offset:
                    raise MalformedAppendError(
                        f"leader epoch {step.epoch} begins at offset {step.at_offset}, "
                        f"but the log ends at {end}"
                    )
                histories[log] = log.files.epochs_with(step.epoch)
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
        for part in rounds:
            log = part.log
            part.error = failed.get(log)
            if part.error is not None:
                continue
            generation = log.files.generation
            part.current = [one for one in part.appends if one.staged.generation == generation]
            self._directory.health.begin_operation()
            try:
                part.written, part.error = log.writer.write([one.staged for one in part.current])
            except StorageError as error:
                part.error = error
        self._notify_written(rounds)
        began = self._timer()
        unsynced = [
            part
            for part in rounds
            if part.written and part.log.must_sync(part.log.written_end_offset)
        ]
        self._directory.run_all([partial(self._sync, part) for part in unsynced])
        failed.update((part.log, part.error) for part in rounds if part.error is not None)
        if any(part.written for part in unsynced):
            self._flush_seconds.append(self._timer() - began)

    def _sync(self, part: _LogRound) -> None:
        self._directory.health.begin_operation()
        try:
            part.log.writer.sync()
        except StorageError as error:
            part.written, part.error = 0, error

    def _notify_written(self, rounds: list[_LogRound]) -> None:
        """Report the new written end offsets to the event loop before the sync, so that a leader
        can push the records to its followers during the sync."""
        written = [
            (part.log, part.log.files.generation, part.log.written_end_offset)
            for part in rounds
            if part.written and part.log in self._listeners
        ]
        if written:
            self._executor.post(lambda: self._call_listeners(written))

    def _call_listeners(self, written: list[tuple[Log, int, int]]) -> None:
        for log, generation, written_end in written:
            listener = self._listeners.get(log)
            # A different generation means that the log was truncated after this write.
            if listener is not None and log.files.generation == generation:
                listener(written_end)

    def _finish(self, steps: list[_Step], error: BaseException | None) -> None:
        """Finish a job on the event loop: update the logs, start the next job, and run the
        callbacks."""
        self._running = False
        # An unexpected exception is a bug, so no callback may report success.
        if error is not None:
            _fail_all(steps, self._directory.health.fail("writing", error))
        calls: list[Callable[[], None]] = []
        for step in steps:
            if isinstance(step, dict):
                for part in step.values():
                    calls.extend(self._settle(part))
            else:
                self._job_done(step.log)
                calls.append(_call_job(step))
        self._report_flushes()
        self._start()
        for call in calls:
            call()
        if not self._running and not self._waiting:
            callbacks, self._idle_callbacks = self._idle_callbacks, []
            for callback in callbacks:
                callback()

    def _job_done(self, log: Log) -> None:
        left = self._jobs[log] - 1
        if left:
            self._jobs[log] = left
        else:
            del self._jobs[log]

    def _settle(self, part: _LogRound) -> list[Callable[[], None]]:
        log, error = part.log, part.error
        done = part.current[: part.written]
        if part.current:
            log.settle(len(done), error)
        reason = error or StorageError("the log was truncated before the append was written")
        fine = {id(append) for append in done}
        calls = [
            self._call_append(append, None if id(append) in fine else reason)
            for append in part.appends
        ]
        if error is not None:
            calls += [self._call_append(append, error) for append in self._withdraw(log)]
        return calls

    def _withdraw(self, log: Log) -> list[_Append]:
        """Remove and return the queued appends of a log, which were staged after a failed
        append."""
        gone = [item for item in self._waiting if isinstance(item, _Append) and item.log is log]
        taken = {id(item) for item in gone}
        self._waiting = [item for item in self._waiting if id(item) not in taken]
        return gone

    def _call_append(self, append: _Append, error: StorageError | None) -> Callable[[], None]:
        self._waiting_bytes -= append.staged.size_bytes
        synced_end = append.log.synced_end_offset
        return lambda: append.done(synced_end, error)

    def _report_flushes(self) -> None:
        seconds, self._flush_seconds = self._flush_seconds, []
        if self._observe_flush is not None:
            for one in seconds:
                self._observe_flush(one)


def _fail_all(steps: list[_Step], failure: StorageError) -> None:
    for step in steps:
        if isinstance(step, dict):
            for part in step.values():
                part.written, part.error, part.current = 0, failure, part.appends
        else:
            step.result, step.error = None, failure


def _call_job(job: _Work | _Begin) -> Callable[[], None]:
    return lambda: job.done(job.result, job.error)
