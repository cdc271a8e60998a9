"""Sends the sample logs and orders to a local cluster from a background thread."""

import threading
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from pathlib import Path
from random import Random

from millstream import Admin, MillstreamError, Producer, Topic
from millstream.shared.untraced import untraced
from millstream_server.cli.commands.nodes.local.sample.orders import Order
from millstream_server.cli.commands.nodes.local.sample.readers import SampleReaders
from millstream_server.cli.commands.nodes.local.sample.topics import (
    LOG_TOPICS,
    ORDER_TOPIC,
    SPAN_TOPIC,
    TOPICS,
    SampleTopics,
)
from millstream_server.cli.commands.nodes.local.sample.traffic import HISTORY_MS, sample_lines
from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.invocation.output import Output
from millstream_server.cli.invocation.wall_clock import now_ms

_PERIOD_S = 0.5
_CONNECT_TIMEOUT_MS = 15_000
_CLOSE_TIMEOUT_S = 2.0
_STOP_TIMEOUT_S = 3.0


class SampleFeed:
    """Writes the part of the history that the topics lack, and then live lines until it is stopped.

    A failure stops only the feed, and is reported on stderr.
    """

    def __init__(
        self,
        address: str,
        folder: Path,
        output: Output,
        on_ready: Callable[[bool], None],
        client_settings: Mapping[str, str] | None = None,
    ) -> None:
        """``on_ready`` is called with True when the history is stored, or with False if that
        failed."""
        self._settings = {
            **(client_settings or {}),
            "bootstrap.servers": address,
            "default.api.timeout.ms": _CONNECT_TIMEOUT_MS,
        }
        self._folder = folder
        self._output = output
        self._on_ready = on_ready
        self._has_history = False
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="sample", daemon=True)

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def stop(self) -> None:
        """Stop sending. Call this before the cluster stops."""
        self._stopping.set()
        if self._thread.is_alive():
            self._thread.join(_STOP_TIMEOUT_S)

    def _run(self) -> None:
        try:
            with ExitStack() as stack:
                admin = stack.enter_context(Admin(self._settings))
                producer = untraced(Producer(self._settings))
                stack.callback(producer.close, _CLOSE_TIMEOUT_S)
                self._feed(SampleTopics(admin, self._folder), producer, stack)
        except (CommandError, MillstreamError, OSError) as error:
            if self._stopping.is_set():
                return
            what = "the sample logs have stopped" if self._has_history else "no sample logs"
            self._output.warn(f"millstream: {what}: {error}")
        finally:
            if not self._has_history and not self._stopping.is_set():
                self._on_ready(False)

    def _feed(self, topics: SampleTopics, producer: Producer, stack: ExitStack) -> None:
        topics.create()
        start_ms = due_ms = now_ms()
        stored_ms = {
            topic: topics.newest_timestamp_ms(topic, start_ms - HISTORY_MS, start_ms)
            for topic in TOPICS
        }
        orders = Topic(ORDER_TOPIC, Order, key="id")
        readers: SampleReaders | None = None
        for line in sample_lines(start_ms, Random(start_ms)):
            while line.timestamp_ms > due_ms:
                producer.flush()
                if not self._has_history:
                    self._has_history = True
                    self._on_ready(True)
                if self._stopping.wait(_PERIOD_S):
                    return
                topics.check()
                # They start after the history, so that they do not delay it.
                readers = readers or SampleReaders(self._settings, stack)
                readers.step()
                due_ms = now_ms()
            if self._stopping.is_set():
                return
            topic = SPAN_TOPIC if line.is_span else LOG_TOPICS[line.service]
            if line.timestamp_ms > stored_ms[topic]:
                producer.send(topic, line.value, timestamp_ms=line.timestamp_ms)
            if line.order and line.timestamp_ms > stored_ms[ORDER_TOPIC]:
                producer.send(orders, line.order, timestamp_ms=line.timestamp_ms)
