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
from millstream.celery._connections import is_checking, is_pooled, notice_checks, use_growing_pools
from millstream.celery._deadlines import Deadline
from millstream.celery._mailboxes import Mailboxes
from millstream.celery._routing import EXCHANGE_TYPES
from millstream.celery._settings import (
    DEFAULT_PORT,
    BrokerSettings,
    in_celery_terms,
    read_settings,
    servers_of,
)
from millstream.celery._shared_brokers import BrokerPair, brokers
from millstream.celery._wakeup import Wakeup

use_growing_pools()  # Kombu imports this module when it creates the first connection object.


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
    # True in the processes of a worker.
    is_in_worker = False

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
        self.is_pooled = is_pooled(client)
        # True from a failed check until Kombu has connected again.
        self._is_lost = False
        notice_checks(client)

    def driver_version(self) -> str:
        """Return the version of the SDK."""
        return millstream.__version__

    @property
    def broker(self) -> Broker:
        """The clients of this process, so that a connection keeps working after a fork."""
        return self.connect()[0]

    @property
    def mailboxes(self) -> Mailboxes:
        """The mailboxes of this process. Unlike ``broker``, this never waits for the cluster."""
        return self._brokers().mailboxes

    def _brokers(self) -> BrokerPair:
        assert self._settings is not None
        return brokers.pair(self._settings)

    def connect(
        self, timeout: float | None = None, *, retries: bool = True
    ) -> tuple[Broker, Deadline]:
        """Begin a call. Returns the clients, and the deadline for all steps of the call.

        Without ``retries``, a known outage fails at once, and an unknown one after the connection's
        timeout. That does not apply in a worker, where Celery itself disables the retries when it
        sends a callback.
        """
        pair = self._brokers()
        if is_task := self._is_used_by_own_task():
            lazy, connect_timeout = pair.for_tasks, None
        else:
            lazy, connect_timeout = pair.for_others, self._connect_timeout
        retries = retries or is_task or Transport.is_in_worker
        if not retries:
            timeout = timeout or connect_timeout
        deadline = (
            Deadline.chosen(timeout) if timeout else Deadline.after_timeout(lazy.settings.timeout_s)
        )
        broker = lazy.get(connect_timeout, deadline)
        if not retries:
            broker.check_connected()
        return broker, deadline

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
        """Check that a broker responds. Kombu retries unless the settings or credentials are wrong.

        A pooled connection leaves that to its first use, and a task waits out an outage instead.
        """
        try:
            settings = read_settings(self.client, os.environ, tls=self.uses_tls)
            self._settings = brokers.pair(settings).settings  # The same object is found faster.
            if is_checking.get() or not (self.is_pooled or self._is_used_by_own_task()):
                self._check()
        except MillstreamError as error:
            kind = BrokerConnectionError if error.retriable else OperationalError
            raise kind(in_celery_terms(str(error))) from error
        self._is_lost = False
        return self

    def verify_connection(self, connection: Self) -> bool:
        """Return False if no broker has responded to the application's latest check."""
        if is_checking.get() and not self._is_lost:
            try:
                self._check()
            except MillstreamError:  # Kombu then connects again, which reports the reason.
                self._is_lost = True
        return not self._is_lost

    def _check(self) -> None:
        self._brokers().for_others.check(self._connect_timeout)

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

        Transport.is_in_worker = True
        extend(sender.app)
