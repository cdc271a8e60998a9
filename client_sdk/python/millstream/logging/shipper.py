"""The thread that sends log lines: at once, or from the disk after an outage."""

import json
import logging
import sys
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any

from millstream._client.clock import Real
from millstream._client.loop_thread import LoopThread
from millstream._errors import BufferFullError, MillstreamError, RecordTooLargeError
from millstream._producer.at_exit import forget_exit
from millstream._producer.sync_producer import Producer
from millstream.logging.spool import Line, Spool

_log = logging.getLogger("millstream.logging")
_CONNECT_MS = 1_000
_FOREVER_MS = 2**31 - 1
# How long the thread sleeps without lines, and how long if something else may happen.
_IDLE_S, _SOON_S = 0.5, 0.01
_LINES_PER_TURN = 50_000
# How often trouble is told again.
_AGAIN_S = 60.0
# Somebody waits until all lines before this one are safe.
Flush = SimpleQueue[None]


class Shipper:
    """``put`` may be called from any thread, and never waits."""

    def __init__(
        self,
        topic: str,
        options: Mapping[str, Any],
        *,
        memory_bytes: int,
        spool: Path | None,
        spool_bytes: int,
    ) -> None:
        self._topic = topic
        # Half of the memory is for lines that wait here, half for the producer.
        self._memory_bytes = memory_bytes // 2
        self._options = {
            "buffer_memory": max(self._memory_bytes, 256 * 1024),
            "delivery_timeout_ms": _FOREVER_MS,
            **options,
            "default_api_timeout_ms": _CONNECT_MS,
            "max_block_ms": _CONNECT_MS,
        }
        self._spool_folder = spool
        self._spool_bytes = spool_bytes
        self._spool: Spool | None = None
        self._lines: SimpleQueue[Line | Flush] = SimpleQueue()
        # Bytes that came in, and that went on. Threads that log at the same moment may count less.
        self._put_bytes = 0
        self._taken_bytes = 0
        # Lines that are lost, and how many of them the topic knows about.
        self._missing = 0
        self._told_missing = 0
        # The producer's thread.
        self._loop = LoopThread()
        self._loop.may_rest = False  # `close` is called later
        self._producer: Producer | None = None
        self._connect_at_s = 0.0
        self._tell_at_s = 0.0
        # Not sent yet, for lack of a broker and a spool.
        self._held: list[Line] = []
        # Sent and not acknowledged, by number.
        self._sent: dict[int, Line] = {}
        self._count = 0
        # The first file of the spool while it is being sent, and how many of its lines were.
        self._file: list[Line] | None = None
        self._file_sent = 0
        self._flushes: list[Flush] = []
        self._ending = threading.Event()
        self._end_at_s = 0.0
        self._thread = threading.Thread(target=self._run, name="millstream-logging", daemon=True)

    def start(self) -> None:
        """Start both threads: the program may end at once, and then starts no more."""
        self._loop.start()
        self._thread.start()

    def put(self, line: Line) -> None:
        """Ship a line."""
        size = len(line.value)
        if self._put_bytes - self._taken_bytes + size > self._memory_bytes:
            self._missing += 1
            return
        self._put_bytes += size
        self._lines.put(line)

    def is_own_thread(self) -> bool:
        """True if the caller works for the shipper: what it logs would never end."""
        current = threading.current_thread()
        return current is self._thread or self._loop.is_thread(current)

    def flush(self, timeout_s: float) -> bool:
        """Wait until all lines are delivered or on the disk; False if that takes too long."""
        safe: Flush = SimpleQueue()
        self._lines.put(safe)
        try:
            safe.get(timeout=timeout_s)
        except Empty:
            return False
        return True

    def close(self, timeout_s: float) -> None:
        """Deliver what there is for at most ``timeout_s``; leave the rest on the disk."""
        self._end_at_s = Real.monotonic() + timeout_s
        self.flush(timeout_s)
        self._ending.set()
        self._thread.join(timeout_s + _CONNECT_MS / 1000 + 1)  # it may be connecting

    # ---- the thread

    def _run(self) -> None:
        if self._spool_folder is not None:
            folder = self._spool_folder
            self._on_disk(lambda: self._use(Spool(folder, self._spool_bytes)))
        while not self._ending.is_set():
            self._turn()
        # A flush is content with the disk, so short programs would only pass the spool on.
        while self._spool and self._producer is not None and Real.monotonic() < self._end_at_s:
            self._turn()
        self._finish()

    def _use(self, spool: Spool) -> None:
        self._spool = spool

    def _turn(self) -> None:
        soon = self._sent or self._held or self._spool or self._flushes
        lines = self._held + self._take(_SOON_S if soon else _IDLE_S)
        self._held = []
        if self._producer is not None:
            self._producer.poll(0)
        if self._spool:
            self._keep(lines)  # behind those that wait already
            self._send_first_file()
        else:
            self._keep(lines[self._send(lines) :])
        self._taken_bytes += _size(lines) - _size(self._held)
        if not self._held and self._lines.empty():
            self._taken_bytes = self._put_bytes
        self._tell_missing()
        if not self._held and (self._spool or not self._sent):
            for safe in self._flushes:
                safe.put(None)
            self._flushes.clear()

    def _take(self, timeout_s: float) -> list[Line]:
        lines: list[Line] = []
        try:
            item = self._lines.get(timeout=timeout_s)
            while True:
                if isinstance(item, Line):
                    lines.append(item)
                else:
                    self._flushes.append(item)
                if len(lines) >= _LINES_PER_TURN:
                    break
                item = self._lines.get_nowait()
        except Empty:
            pass
        return lines

    def _keep(self, lines: list[Line]) -> None:
        """These cannot be sent now."""
        spool = self._spool
        if spool is None:
            self._held = lines
        elif lines:
            left_out = [len(lines)]
            self._on_disk(lambda: left_out.append(spool.append(lines)))
            self._missing += left_out[-1]

    def _on_disk(self, job: Callable[[], object]) -> None:
        try:
            job()
        except OSError as error:
            self._tell("log lines cannot be kept on the disk: %s", error)

    def _connected(self) -> Producer | None:
        if self._producer is None and Real.monotonic() >= self._connect_at_s:
            try:
                self._producer = Producer(thread=self._loop, **self._options)
                forget_exit(self._producer)  # `_finish` looks after the end
            except MillstreamError as error:
                self._tell("log lines wait for a broker: %s", error)
                self._connect_at_s = Real.monotonic() + _CONNECT_MS / 1000
        return self._producer

    def _send(self, lines: list[Line]) -> int:
        """Send lines until one is not taken; returns how many were."""
        producer = self._connected() if lines else None
        if producer is None:
            return 0
        for done, line in enumerate(lines):
            self._count += 1
            number = self._count
            self._sent[number] = line
            try:
                producer.produce(
                    self._topic,
                    line.value,
                    line.key or None,
                    on_delivery=partial(self._delivered, number),
                    timestamp=line.timestamp_ms,
                )
            except RecordTooLargeError as error:
                self._delivered(number, error, None)
            except MillstreamError as error:
                del self._sent[number]
                if not isinstance(error, BufferFullError):
                    self._tell("log lines wait: %s", error)
                return done
        return len(lines)

    def _delivered(self, number: int, error: MillstreamError | None, _: object) -> None:
        known = self._sent.pop(number, None)
        if error is not None and known is not None:
            self._missing += 1
            self._tell("a log line was not delivered: %s", error)

    def _send_first_file(self) -> None:
        """Send the next lines of the spool's first file, which comes after everything that was sent
        before."""
        spool, producer = self._spool, self._connected()
        if spool is None or producer is None:
            return
        if self._file is None and not producer.flush(_SOON_S):
            self._on_disk(lambda: self._begin_file(spool.first()))
        if self._file is None:
            return
        self._file_sent += self._send(self._file[self._file_sent :])
        if self._file_sent == len(self._file) and not producer.flush(_SOON_S):
            self._file = None
            self._on_disk(spool.remove_first)

    def _begin_file(self, lines: list[Line]) -> None:
        self._file, self._file_sent = lines, 0

    def _finish(self) -> None:
        """The program ends."""
        rest = self._held
        while lines := self._take(0):
            rest += lines
        # Lines of a file that is being sent are still in it.
        sent = list(self._sent.values()) if self._file is None else []
        lost = [self._missing - self._told_missing, len(sent), len(rest)]
        spool = self._spool
        if spool is not None:

            def leave() -> None:
                spool.put_first(sent)
                lost[1] = 0
                lost[2] = spool.append(rest)
                spool.close()

            self._on_disk(leave)
        if any(lost):
            # Not a log line: this handler may be the only one.
            sys.stderr.write(f"log lines that were not delivered: {sum(lost)}\n")
        self._sent = {}
        if self._producer is not None:
            with suppress(MillstreamError):  # it may have failed for good
                self._producer.purge()
            self._producer.close(0)
        self._loop.stop()

    # ---- trouble

    def _tell(self, text: str, error: Exception) -> None:
        """Log it for the other handlers, once and then rarely."""
        if Real.monotonic() >= self._tell_at_s:
            self._tell_at_s = Real.monotonic() + _AGAIN_S
            _log.warning(text, error)

    def _tell_missing(self) -> None:
        """Say in the topic itself how many lines are missing."""
        count = self._missing - self._told_missing
        if not count or self._sent or self._held or self._spool:
            return
        text = f"{count} log lines are missing here"
        value = json.dumps({"level": "WARNING", "logger": _log.name, "message": text})
        if self._send([Line(value.encode(), b"", int(time.time() * 1000))]):
            self._told_missing += count


def _size(lines: list[Line]) -> int:
    return sum(len(line.value) for line in lines)
