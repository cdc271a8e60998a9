"""The brokers that all connections of a process share."""

import atexit
import threading
from functools import partial

from millstream._client.fork import watch_forks
from millstream.celery._broker import Broker
from millstream.celery._deadlines import Deadline, SharedCalls
from millstream.celery._mailboxes import Mailboxes
from millstream.celery._settings import BrokerSettings, settings_for_tasks


class LazyBroker:
    """Connects at its first use. A slow connection delays only the users of this broker."""

    def __init__(self, settings: BrokerSettings, mailboxes: Mailboxes) -> None:
        self.settings = settings
        self._mailboxes = mailboxes
        self._calls = SharedCalls()
        self._broker: Broker | None = None

    def get(self, connect_timeout: float | None, deadline: Deadline | None = None) -> Broker:
        """Return the broker. Raises MillstreamError if it cannot connect within either limit."""
        if self._broker is not None:
            return self._broker
        timeout_s = connect_timeout or self.settings.timeout_s
        limit = Deadline.after_timeout(timeout_s)
        if deadline is not None and deadline.is_chosen:
            limit = min(limit, deadline)
        return self._calls.run("connect", partial(self._connect, timeout_s), limit)

    def check(self, connect_timeout: float | None) -> None:
        """Raise MillstreamError unless a broker of the cluster responds now."""
        if self._broker is None:
            self.get(connect_timeout)
        else:
            timeout_s = connect_timeout or self.settings.timeout_s
            self._broker.probe.check(Deadline.after_timeout(timeout_s))

    def _connect(self, timeout_s: float) -> Broker:
        if self._broker is None:  # An earlier call may have just finished.
            self._broker = Broker(self.settings, timeout_s, self._mailboxes)
        return self._broker

    def close(self) -> None:
        """Disconnect, if the broker has been used."""
        if self._broker is not None:
            self._broker.close()


class BrokerPair:
    """The broker for a worker's tasks, which waits out an outage, and the broker for all other
    callers. They share the mailboxes, so a result arrives whichever of them sent the task."""

    def __init__(self, settings: BrokerSettings) -> None:
        self.settings = settings
        self.mailboxes = Mailboxes()
        self.for_tasks = LazyBroker(settings_for_tasks(settings), self.mailboxes)
        self.for_others = LazyBroker(settings, self.mailboxes)

    def close(self) -> None:
        """Disconnect both brokers."""
        self.mailboxes.close()
        self.for_tasks.close()
        self.for_others.close()


class _Brokers:
    """The brokers of this process. A forked child begins with none, and connects again."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._pairs: list[BrokerPair] = []
        watch_forks(self)

    def on_fork(self) -> None:
        """Forget all brokers. Their threads and connections belong to the parent."""
        self._lock = threading.Lock()  # Another thread of the parent may have held it.
        self._pairs = []

    def pair(self, settings: BrokerSettings) -> BrokerPair:
        """Return the brokers with these settings."""
        if (pair := self._find(settings)) is not None:
            return pair
        with self._lock:
            if (pair := self._find(settings)) is None:
                pair = BrokerPair(settings)
                self._pairs.append(pair)
            return pair

    def close(self) -> None:
        """Disconnect all brokers. A later use connects again."""
        while self._pairs:
            self._pairs.pop().close()

    def on_exit(self) -> None:
        """End the threads that read. A later exit handler can still send tasks."""
        for pair in self._pairs:
            pair.mailboxes.close()

    def _find(self, settings: BrokerSettings) -> BrokerPair | None:
        for pair in self._pairs:
            if pair.settings is settings or pair.settings == settings:
                return pair
        return None


brokers = _Brokers()
atexit.register(brokers.on_exit)
