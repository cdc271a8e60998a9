"""``MillstreamHandler``: formats log records, and keeps one shipper per process."""

import logging
import os
import socket
import sys
from pathlib import Path
from typing import Any, Literal, Unpack

from millstream._client.clock import Real
from millstream._client.config import ProducerConfig
from millstream._client.config_values import in_unit
from millstream._client.fork import watch_forks
from millstream._client.options import ProducerOptions
from millstream._errors import InvalidConfigError
from millstream._loggers import make_library_loggers_lock_free
from millstream.logging.default_spool import NoDefaultSpoolError, default_spool
from millstream.logging.delivery import import_codecs
from millstream.logging.destination import Destination
from millstream.logging.fields.trace_ids import remember_spans_of_django
from millstream.logging.json_formatter import JsonFormatter
from millstream.logging.late_lines import LateLines
from millstream.logging.line import Line
from millstream.logging.pieces import WHOLE_LINE_BYTES_MAX
from millstream.logging.problem_reporter import (
    ProblemReporter,
    is_writing_to_stderr,
    write_to_stderr,
)
from millstream.logging.process_exit import process_exit
from millstream.logging.shipper import Shipper, ShipperConfig
from millstream.logging.shortening import shorten
from millstream.logging.uncaught import send_uncaught_exceptions
from millstream.logging.uvicorn_shutdown import is_last_line
from millstream.shared.units import BYTES, SECONDS

# A line that is too large to hold shrinks to this size, so that a burst does not fill the memory.
_SHORTENED_BYTES = 128 * 1024
# The part of the memory or the spool that one whole line may take.
_SHARE_OF_A_LINE = 0.5
# logging.shutdown calls flush and then close. Calls that follow each other within this time share
# one timeout.
_SAME_WAIT_S = 0.5


class MillstreamHandler(logging.Handler):
    """Sends log records to a topic, as JSON unless another formatter is set.

    ``service`` names the program in every line; ``JsonFormatter`` describes the default. With
    ``uncaught_exceptions``, the handler also sends exceptions that stop the program or a thread.

    ``key`` chooses the partition, and lines with the same key stay in order. The default is the
    host name. ``memory_bytes`` limits the lines in memory, and ``spool_bytes`` those on the disk.
    Lines that fit into neither are counted, and the topic receives the count.

    By default, only lines that cannot be delivered go to a spool in the user's state folder, of up
    to 128 MiB. The next process with the same cluster, topic and credentials sends them.
    ``spool=False`` turns this off. If ``spool`` is a directory, it keeps every line, up to 1 GiB,
    until a broker acknowledges it, even if the process is killed.

    ``flush_timeout`` limits how many seconds ``flush``, ``close`` and the exit of the process wait.
    The other keywords are settings of ``ProducerConfig``. Times and sizes may have a unit, as in
    ``"10s"`` and ``"5GB"``.
    """

    def __init__(
        self,
        topic: str = "logs",
        level: int | str = logging.NOTSET,
        *,
        service: str | None = None,
        uncaught_exceptions: bool = False,
        key: str | None = None,
        memory_bytes: int | str = 16 * 1024 * 1024,
        spool: str | os.PathLike[str] | Literal[False] | None = None,
        spool_bytes: int | str | None = None,
        flush_timeout: float | str = 5.0,
        **options: Unpack[ProducerOptions],
    ) -> None:
        producer = ProducerConfig.resolve(**options)  # raise a mistake here, not in the thread
        if producer.transactional_id:
            raise InvalidConfigError("a log handler cannot have a transactional.id")
        import_codecs(producer.compression_type)
        directory, problem = None, ""
        if spool is None:
            try:
                directory = default_spool(topic, producer)
            except NoDefaultSpoolError as error:
                problem = f"there is no default spool, because {error}"
        elif spool is not False:
            directory = Path(spool).absolute()  # a daemon changes directory
        if spool_bytes is None:
            spool_bytes = "128MiB" if spool is None else "1GiB"
        self._config = ShipperConfig(
            destination=Destination(topic, producer.bootstrap_servers),
            key=(socket.gethostname() if key is None else key).encode(),
            formatter=JsonFormatter(service=service),
            producer_options=options,
            linger_s=producer.linger_ms / 1000,
            memory_bytes=int(in_unit("memory_bytes", memory_bytes, BYTES)),
            spool=directory,
            spool_bytes=int(in_unit("spool_bytes", spool_bytes, BYTES)),
            spool_is_fallback=spool is None,
            spool_problem=problem,
        )
        has_spool = spool is not None and spool is not False
        space_bytes = max(self._config.memory_bytes, self._config.spool_bytes if has_spool else 0)
        self._line_bytes_max = min(WHOLE_LINE_BYTES_MAX, int(space_bytes * _SHARE_OF_A_LINE))
        self._flush_timeout = in_unit("flush_timeout", flush_timeout, SECONDS, whole=False)
        self._timed_out_at_s = float("-inf")
        # By process id, because uWSGI forks without calling ``on_fork``. ``setdefault`` decides
        # between threads that log their first lines at the same time.
        self._shippers: dict[int, Shipper] = {}
        # True if ``logging.shutdown`` will not close this handler again.
        self._was_closed = False
        # True once delivery has failed at exit. Later lines must not delay the exit again.
        self._failed_at_exit = False
        self._late_lines = LateLines(self._config.new_spool(ProblemReporter()))
        super().__init__(level)
        self.setFormatter(self._config.formatter)
        make_library_loggers_lock_free()
        watch_forks(self)
        process_exit.watch_frameworks()
        remember_spans_of_django()
        if uncaught_exceptions:
            send_uncaught_exceptions(self._config.destination, self)

    def handle(self, record: logging.LogRecord) -> Any:
        """Filter and emit a record without the handler's lock.

        ``logging.shutdown`` holds that lock while it waits for threads that may log.
        """
        kept: Any = self.filter(record)
        if kept:
            self.emit(kept if isinstance(kept, logging.LogRecord) else record)
        return kept

    def emit(self, record: logging.LogRecord) -> None:
        """Ship a record without waiting for the cluster. This also works after ``close``."""
        try:
            shipper = self._shippers.get(os.getpid())
            if _is_caused_by_shipping(record, shipper):
                return
            line = self._line(record)
            if self._is_too_late():
                self._late_lines.put(line)
                return
            while shipper is None or not shipper.put(line):
                shipper = self._replace_shipper(shipper)
            process_exit.watch_frameworks()
            was_closed_at_exit = self._was_closed and process_exit.has_begun
            if was_closed_at_exit or process_exit.has_closed_for_good or is_last_line(record):
                self._close_shipper()  # nothing else will deliver this line
        except Exception:  # noqa: BLE001 - as in every handler
            self.handleError(record)

    def flush(self) -> None:
        """Wait until the lines so far are delivered, for at most ``flush_timeout`` seconds.

        While the cluster is unavailable, it is sufficient that they are in an explicit spool.
        After the timeout, they are in the default spool.
        """
        shipper = self._shippers.get(os.getpid())
        if shipper is None or self._is_too_late():
            return
        if not shipper.flush(self._flush_timeout):
            self._timed_out_at_s = Real.monotonic()

    def close(self) -> None:
        """Deliver the lines for at most ``flush_timeout`` seconds, then stop the threads.

        ``dictConfig`` closes handlers that stay in use. Therefore lines that are not in an explicit
        spool are retried until the process exits, and a later record starts the threads again.
        """
        self._close_shipper()
        process_exit.watch_frameworks()  # uvicorn calls dictConfig before it starts
        super().close()

    def on_exit(self, *, shutdown_follows: bool) -> None:
        """Deliver the last lines, unless ``logging.shutdown`` will close this handler later."""
        if self._was_closed or not shutdown_follows:
            self._close_shipper()

    def on_fork(self) -> None:
        """Forget the parent's lines, which the parent ships."""
        self._shippers = {}
        self._timed_out_at_s = float("-inf")
        self._failed_at_exit = False
        self._late_lines = LateLines(self._config.new_spool(ProblemReporter()))

    def _is_too_late(self) -> bool:
        """While Python destroys its objects, other threads never run, and starting one hangs."""
        return self._failed_at_exit or sys.is_finalizing()

    def _line(self, record: logging.LogRecord) -> Line:
        try:
            value = self.format(record).encode("utf-8", "backslashreplace")
        except Exception:  # noqa: BLE001 - the application's formatter has failed
            value = self._config.formatter.format(record).encode()
            self.handleError(record)
        if len(value) > self._line_bytes_max:
            value = shorten(value, min(self._line_bytes_max, _SHORTENED_BYTES))
        return Line(value, self._config.key, int(record.created * 1000))

    def _replace_shipper(self, stopped: Shipper | None) -> Shipper:
        self._remove_shipper(stopped)
        shipper = self._shippers.setdefault(os.getpid(), Shipper(self._config))
        process_exit.watch(self)
        return shipper

    def _remove_shipper(self, stopped: Shipper | None) -> None:
        pid = os.getpid()
        if stopped is not None and self._shippers.get(pid) is stopped:
            self._shippers.pop(pid, None)

    def _close_shipper(self) -> None:
        self._was_closed = True
        pid = os.getpid()
        shipper = self._shippers.get(pid)
        if sys.is_finalizing():
            return
        if shipper is None:
            if self._failed_at_exit or not Shipper(self._config).finds_abandoned_lines():
                return
            shipper = self._replace_shipper(None)  # perhaps only child processes have logged
        has_waited = Real.monotonic() - self._timed_out_at_s < _SAME_WAIT_S
        timeout_s = 0.0 if has_waited else self._flush_timeout
        deadline_s = Real.monotonic() + timeout_s
        if not shipper.flush(timeout_s):
            self._timed_out_at_s = Real.monotonic()
            if not process_exit.has_begun and (shipper.in_memory or self._config.spool_is_fallback):
                if shipper.in_memory:
                    write_to_stderr(
                        f"log lines that were not delivered: {shipper.in_memory};"
                        f" retrying {self._config.destination} until the process exits"
                    )
                shipper.stop_when_idle()
                return
        shipper.stop(max(0.0, deadline_s - Real.monotonic()))
        if process_exit.has_begun and shipper.has_undelivered_lines:
            self._late_lines.measure_spool()
            self._failed_at_exit = True
        self._remove_shipper(shipper)
        process_exit.forget(self)
        if pid in self._shippers:  # another thread has logged meanwhile
            process_exit.watch(self)


def _is_caused_by_shipping(record: logging.LogRecord, shipper: Shipper | None) -> bool:
    """True for the shipper's own records. Shipping them could cause more of them without end."""
    if is_writing_to_stderr():
        return True  # the application redirects stderr to a logger, as Celery does
    if not str(record.name).startswith(("millstream", "asyncio", "hpack")):
        return False
    if record.name == "asyncio" and record.levelno >= logging.ERROR:
        return False  # the garbage collector reports the application's failed tasks on any thread
    if process_exit.has_begun and record.name == "millstream.logging":
        return True  # at exit, the calling thread may do the shipper's work
    return shipper is not None and shipper.is_own_thread()
