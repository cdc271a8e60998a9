"""The accounts of a node's clients, which follow the quotas in the image."""

import asyncio
import math
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from weakref import WeakValueDictionary

from prometheus_client import CollectorRegistry

from millstream_metadata.security.principals import ADMIN_NAME, ANONYMOUS_NAME
from millstream_metadata.security_state import QuotaEntity
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.rpc.account import (
    BYTES_IN,
    BYTES_OUT,
    CONNECTIONS,
    REQUESTS,
    UNLIMITED,
    Account,
)
from millstream_server.runtime.rpc.callers import Caller, Login
from millstream_server.security.quotas.accounting import BURST_S, Limits, by_entity, select
from millstream_server.security.quotas.allowance import ADMISSION_S, ADVICE_S_MAX, Allowance
from millstream_server.security.quotas.reports import QuotaReports, describe

#: The accounts that are remembered although no open call or connection uses them.
IDLE_ACCOUNTS_MAX = 4096
# The memory that the delayed unary calls of one account may hold, and the cost of a small call.
_DELAYED_BYTES_MAX = 8 * 1024 * 1024
_CALL_BYTES = 16 * 1024
_ADMIN_LOGIN = Login(ADMIN_NAME, "token")


class Accounts:
    """One per node, on the event loop."""

    def __init__(self, registry: CollectorRegistry) -> None:
        #: False while the cluster has no quotas.
        self.active = False
        self.reports = QuotaReports(registry)
        self._quotas: Mapping[tuple[QuotaEntity, str], float] = {}
        self._limits: Limits = {}
        self._accounts = WeakValueDictionary[QuotaEntity, ClientAccount]()
        self._allowances = WeakValueDictionary[tuple[str, QuotaEntity], Allowance]()
        # Keeps the newest accounts alive between calls, and with them their debts.
        self._newest: deque[ClientAccount] = deque(maxlen=IDLE_ACCOUNTS_MAX)
        self._counted: dict[str, list[Allowance]] = {}

    def update(self, quotas: Mapping[tuple[QuotaEntity, str], float]) -> None:
        """Apply the quotas of a new image to all accounts."""
        if quotas is not self._quotas:
            self._quotas, self._limits, self.active = quotas, by_entity(quotas), bool(quotas)
            # A removed quota must not leave its debt to a later quota of the same owner.
            used = WeakValueDictionary[tuple[str, QuotaEntity], Allowance]()
            for client, account in list(self._accounts.items()):
                account.use(allowances := self._allowances_of(client))
                used.update(
                    {(quota, allowance.owner): allowance for quota, allowance in allowances.items()}
                )
            self._allowances = used

    def of(self, caller: Caller, client_id: str | None = None) -> Account:
        """Return the account of a client. Only the Kafka port has a ``client_id``."""
        if caller.login == _ADMIN_LOGIN:
            return UNLIMITED
        client = QuotaEntity(caller.principal or ANONYMOUS_NAME, client_id)
        account = self._accounts.get(client)
        if account is None:
            account = self._accounts[client] = ClientAccount(self)
            account.use(self._allowances_of(client))
            self._newest.append(account)
        return account

    def count(self, connection: str, allowance: Allowance) -> None:
        """Count a connection against a quota until ``disconnected``."""
        allowance.connections.add(connection)
        self._counted.setdefault(connection, []).append(allowance)

    def disconnected(self, connection: str) -> None:
        """Stop counting a connection."""
        for allowance in self._counted.pop(connection, ()):
            allowance.connections.discard(connection)

    def _allowances_of(self, client: QuotaEntity) -> dict[str, Allowance]:
        found = {}
        for quota, (owner, limit) in select(self._limits, client).items():
            allowance = self._allowances.get((quota, owner))
            if allowance is None:
                allowance = Allowance(quota, owner, limit, self.reports)
                self._allowances[quota, owner] = allowance
            allowance.set_limit(limit)
            found[quota] = allowance
        return found


class ClientAccount(Account):
    """The allowances of one user and client id. Other accounts may share some of them."""

    def __init__(self, accounts: Accounts) -> None:
        self._accounts = accounts
        self._allowances: dict[str, Allowance] = {}
        self._time = asyncio.get_running_loop().time
        self._delayed_bytes = 0

    def use(self, allowances: dict[str, Allowance]) -> None:
        """Replace the allowances, because the quotas have changed."""
        before, self._allowances = self._allowances, allowances
        self.limited = bool(allowances)
        self.response_bytes_max = Account.response_bytes_max
        if (reading := allowances.get(BYTES_OUT)) is not None:
            self.response_bytes_max = math.ceil(reading.limit * BURST_S)
        for quota, allowance in before.items():
            if allowances.get(quota) is not allowance:
                allowance.resume_all()

    def charge(self, quota: str, amount: float) -> None:
        """Record usage, if this quota limits the client. A negative amount is a refund."""
        if (allowance := self._allowances.get(quota)) is not None:
            allowance.bucket.take(amount, self._time())

    def charge_write(self, size: int) -> bool:
        """Record a request with ``size`` bytes of records. Returns True if the next must wait."""
        now_s, allowances = self._time(), self._allowances
        requests, written = allowances.get(REQUESTS), allowances.get(BYTES_IN)
        too_many = requests is not None and requests.bucket.take(1, now_s) > 0
        return (written is not None and written.bucket.take(size, now_s) > 0) or too_many

    def available(self, quota: str) -> float:
        """Return how much of a quota the client can use now without going into debt."""
        allowance = self._allowances.get(quota)
        return math.inf if allowance is None else allowance.bucket.tokens(self._time())

    def delay_ms(self, quotas: Sequence[str]) -> int:
        """Return how long the client should wait before it uses these quotas again."""
        if (allowance := self._exceeded(quotas)) is None:
            return 0
        return _whole_ms(min(allowance.bucket.delay_s(self._time()), ADVICE_S_MAX))

    def excess(self, quotas: Sequence[str]) -> ServiceError | None:
        """Return a THROTTLED error if one of these quotas is exceeded."""
        allowance = self._exceeded(quotas)
        return None if allowance is None else _throttled(allowance)

    def hold(self, quotas: Sequence[str], resume: Callable[[], None]) -> bool:
        """If one of the quotas is exceeded, queue ``resume`` there and return True."""
        if (allowance := self._exceeded(quotas)) is not None:
            allowance.enqueue(resume)
        return allowance is not None

    def forget(self, resume: Callable[[], None]) -> None:
        """Remove ``resume`` from the queues of all quotas."""
        for allowance in self._allowances.values():
            allowance.forget(resume)

    async def wait(self, quotas: Sequence[str]) -> None:
        """Wait while one of the quotas is exceeded."""
        await self._wait(quotas, self._exceeded(quotas), briefly=False)

    async def _wait(
        self, quotas: Sequence[str], allowance: Allowance | None, *, briefly: bool
    ) -> None:
        while allowance is not None:
            resumed = asyncio.Event()
            allowance.enqueue(resumed.set, briefly=briefly)
            try:
                await resumed.wait()
            finally:
                allowance.forget(resumed.set)
            allowance = self._exceeded(quotas)

    async def admit(self, quotas: Sequence[str], size: int, remaining_s: float | None) -> None:
        """Wait briefly for the quotas, and raise ServiceError THROTTLED if that is not enough. A
        call that will be rejected waits too, which slows down a client that retries immediately."""
        if (first := self._exceeded(quotas) or self._contended(quotas)) is None:
            return
        if self._delayed_bytes < _DELAYED_BYTES_MAX:
            wait_s = ADMISSION_S if remaining_s is None else min(ADMISSION_S, remaining_s / 2)
            self._delayed_bytes += size + _CALL_BYTES
            try:
                with suppress(TimeoutError):
                    async with asyncio.timeout(wait_s):
                        await self._wait(quotas, first, briefly=True)
            finally:
                self._delayed_bytes -= size + _CALL_BYTES
        if (allowance := self._exceeded(quotas)) is not None:
            raise self._rejection(allowance, allowance.reserve_retry(size))

    def connect(self, connection: str) -> None:
        """Count a new connection. Raises ServiceError THROTTLED if the client has too many."""
        allowance = self._allowances.get(CONNECTIONS)
        if allowance is not None and connection not in allowance.connections:
            if len(allowance.connections) >= allowance.limit:
                raise self._rejection(allowance, ADMISSION_S)
            self._accounts.count(connection, allowance)

    def _exceeded(self, quotas: Sequence[str]) -> Allowance | None:
        """Return the allowance with the longest delay, or None if there is no debt."""
        now_s, longest_s, found = self._time(), 0.0, None
        for quota in quotas:
            allowance = self._allowances.get(quota)
            if allowance is not None and (delay_s := allowance.bucket.delay_s(now_s)) > longest_s:
                longest_s, found = delay_s, allowance
        return found

    def _contended(self, quotas: Sequence[str]) -> Allowance | None:
        """Return an allowance for which streams wait. New calls must not overtake them."""
        for quota in quotas:
            if (allowance := self._allowances.get(quota)) and allowance.has_waiting_streams:
                return allowance
        return None

    def _rejection(self, allowance: Allowance, retry_after_s: float) -> ServiceError:
        self._accounts.reports.rejected(allowance.quota, allowance.owner, allowance.limit)
        return _throttled(allowance, _whole_ms(retry_after_s))


def _throttled(allowance: Allowance, retry_after_ms: int = 0) -> ServiceError:
    quota, owner, limit = allowance.quota, allowance.owner, allowance.limit
    return ServiceError(
        Reason.THROTTLED,
        f"{describe(owner)} has exceeded the quota {quota}={limit:.12g} on this node",
        {"quota": quota},
        retry_after_ms=retry_after_ms,
    )


def _whole_ms(delay_s: float) -> int:
    return max(1, math.ceil(1000 * delay_s))
