"""Kombu's transport: one for each connection, which delivers the messages of its channels."""

import os
from collections.abc import Callable
from functools import cache
from typing import Any, Self

from celery import Celery, current_app
from celery.signals import worker_init
from kombu import Connection
from kombu.exceptions import ChannelError, OperationalError
from kombu.transport import base

import millstream
from millstream._client.clock import Real
from millstream._errors import MillstreamError
from millstream.celery._broker import Broker
from millstream.celery._channel import BrokerConnectionError, Channel
from millstream.celery._routing import EXCHANGE_TYPES
from millstream.celery._settings import (
    DEFAULT_PORT,
    BrokerSettings,
    in_celery_terms,
    read_settings,
    servers_of,
)
from millstream.celery._shared_brokers import brokers
from millstream.celery._wakeup import Wakeup


class Transport(base.Transport):
    """The transport of ``millstream://``.

    It has no socket to the cluster. The SDK's threads receive the messages and ride out outages,
    so Celery reconnects only after an error that no retry fixes, such as a denied permission.
    """

    driver_type = "millstream"
    driver_name = "millstream"
    default_port = DEFAULT_PORT
    uses_tls = False
    implements = base.Transport.implements.extend(asynchronous=True, exchange_type=EXCHANGE_TYPES)
    connection_errors = recoverable_connection_errors = (BrokerConnectionError,)
    channel_errors = (ChannelError,)

    def __init__(self, client: Connection, **options: Any) -> None:
        super().__init__(client, **options)
        self.channels: list[Channel] = []
        # The exchanges and queues that the channels have declared.
        self.exchange_types: dict[str, str] = {}
        self.temporary_queues: set[str] = set()
        self._settings: BrokerSettings | None = None
        self._servers = servers_of(client)
        self._connect_timeout: float | None = client.connect_timeout
        self._pid = os.getpid()
        self._wakeup: Wakeup | None = None
        self._hub: Any = None

    def driver_version(self) -> str:
        """Return the version of the SDK."""
        return millstream.__version__

    @property
    def broker(self) -> Broker:
        """The clients of this process, so that a connection keeps working after a fork."""
        return self._connect()

    def _connect(self) -> Broker:
        assert self._settings is not None
        pair = brokers.pair(self._settings)
        if self._is_used_by_own_task():
            return pair.for_tasks.get(None)
        return pair.for_others.get(self._connect_timeout)

    def _is_used_by_own_task(self) -> bool:
        """Return True within a task that a worker of this cluster runs.

        The address of another cluster may be wrong, so a task does not wait for that cluster.
        """
        task = current_app.current_worker_task
        return (
            task is not None
            and not task.request.is_eager
            and _servers_of_app(task.app) == self._servers
        )

    @property
    def is_inherited(self) -> bool:
        """True in a child process that was forked after the transport was created."""
        return os.getpid() != self._pid

    def establish_connection(self) -> Self:
        """Connect. Kombu retries unless the settings or the credentials are wrong."""
        try:
            self._settings = read_settings(self.client, os.environ, tls=self.uses_tls)
            self._connect()
        except MillstreamError as error:
            kind = BrokerConnectionError if error.retriable else OperationalError
            raise kind(in_celery_terms(str(error))) from error
        return self

    def close_connection(self, connection: Self) -> None:
        """Close the channels. The clients stay connected for the process's other connections."""
        for channel in list(self.channels):
            channel.close()
        wakeup, self._wakeup = self._wakeup, None
        if wakeup is not None:
            if self._hub is not None and not self.is_inherited:
                self._hub.remove(wakeup.fileno())
            wakeup.close()

    def create_channel(self, connection: Self) -> Channel:
        """Open a channel."""
        channel = Channel(self)
        self.channels.append(channel)
        return channel

    def close_channel(self, channel: Channel) -> None:
        """Close a channel."""
        channel.close()

    def waker(self) -> Callable[[], None]:
        """Return a function with which any thread can report that a message has arrived."""
        return self._own_wakeup().set

    def _own_wakeup(self) -> Wakeup:
        if self._wakeup is None or self._wakeup.is_inherited:
            self._wakeup = Wakeup()
        return self._wakeup

    def drain_events(self, connection: Self, timeout: float | None = None, **_: Any) -> None:
        """Deliver one message. Raises TimeoutError if none arrives within ``timeout`` seconds."""
        deadline = None if timeout is None else Real.monotonic() + timeout
        wakeup = self._own_wakeup()
        while not self._deliver_one():
            if not wakeup.wait(None if deadline is None else max(0, deadline - Real.monotonic())):
                raise TimeoutError("timed out")
        if self._hub is not None:
            wakeup.set()  # The event loop delivers the other messages.

    def register_with_event_loop(self, connection: Self, loop: Any) -> None:
        """Let a worker's event loop deliver the messages."""
        self._hub = loop
        loop.add_reader(self._own_wakeup().fileno(), self._on_wakeup)

    def _on_wakeup(self) -> None:
        """Deliver one message. The descriptor stays readable until none is left.

        The solo pool runs a task within its delivery. With one message per iteration, the event
        loop notices a shutdown or a remote-control command before the next task starts.
        """
        if self._deliver_one():
            return
        wakeup = self._own_wakeup()
        wakeup.wait(0)
        if self._deliver_one():  # It arrived just before the reset.
            wakeup.set()

    def _deliver_one(self) -> bool:
        return any(map(Channel.deliver_from_mailbox, self.channels)) or any(
            map(Channel.deliver_task, self.channels)
        )


class TlsTransport(Transport):
    """The transport of ``millstreams://``."""

    uses_tls = True


@cache
def _servers_of_app(app: Celery) -> str:
    return servers_of(app.connection_for_write())


@worker_init.connect
def _extend_worker(sender: Any, **_: Any) -> None:
    """A worker loads its transport before it sends this signal, and builds its steps afterwards."""
    if isinstance(sender.app.connection_for_read().transport, Transport):
        from millstream.celery._worker import extend  # Senders need none of the worker's modules.

        extend(sender.app)
