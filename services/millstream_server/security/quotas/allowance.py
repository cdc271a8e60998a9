"""One quota of one owner on this node, and the requests that wait for it."""

import asyncio
from collections.abc import Callable

from millstream_metadata.security_state import QuotaEntity
from millstream_server.runtime.rpc.account import BYTES_IN, SEARCH_TIME
from millstream_server.security.quotas.accounting import TokenBucket
from millstream_server.security.quotas.reports import QuotaReports

# A shorter wait would wake the event loop for every small request of a throttled client.
_WAIT_S_MIN = 0.005
# A long wait is divided, so that the metrics advance during it.
_WAIT_S_MAX = 1.0
#: Clients are never asked to wait longer than this, so that they notice a raised quota.
ADVICE_S_MAX = 5.0
#: The longest delay of a unary call.
ADMISSION_S = 1.0


class Allowance:
    """Resumes waiting requests one at a time, in order. It has a single timer, so the cost of a
    throttled client does not grow with the number of its connections.

    Streams and Kafka connections keep their place in the queue, but a unary call gives up after
    ``ADMISSION_S``. Unary calls therefore have a queue of their own, and the two queues take turns.
    """

    def __init__(self, quota: str, owner: QuotaEntity, limit: float, reports: QuotaReports) -> None:
        self.quota = quota
        self.owner = owner
        self.limit = limit
        self.bucket = TokenBucket(self._rate())
        #: The counted connections, if this is the connection quota.
        self.connections: set[str] = set()
        self._reports = reports
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[Callable[[], None], None] = {}
        self._waiting_briefly: dict[Callable[[], None], None] = {}
        self._brief_is_next = True
        self._timer: asyncio.Handle | None = None
        # When the current wait began.
        self._since_s: float | None = None
        # When the quota will have paid for the rejected calls that are expected to return.
        self._reserved_s = float("-inf")

    def _rate(self) -> float:
        return self.limit / 100 if self.quota == SEARCH_TIME else self.limit

    def set_limit(self, limit: float) -> None:
        """Apply a new limit, also to the requests that are waiting."""
        if limit != self.limit:
            self.limit = limit
            self.bucket.set_rate(self._rate(), self._loop.time())
            if self._timer is not None:
                self._timer.cancel()
                self._timer = self._loop.call_soon(self._advance)

    @property
    def has_waiting_streams(self) -> bool:
        """True if a stream or a Kafka connection waits."""
        return bool(self._waiting)

    def reserve_retry(self, size: int) -> float:
        """Return the delay after which a rejected call of ``size`` bytes should be retried.

        Each call gets a later time than the one before. If all were told when the debt is paid,
        they would return in one burst, which would delay the node's other clients.
        """
        now_s = self._loop.time()
        # The call must be back before the debt is paid, or a waiting stream would take its turn.
        early_s = ADMISSION_S / 2 if self._waiting else 0.0
        delay_s = max(self.bucket.delay_s(now_s) - early_s, self._reserved_s - now_s, 0.0)
        delay_s = min(delay_s, ADVICE_S_MAX)
        # The cost of a search is not known in advance.
        cost = {BYTES_IN: size, SEARCH_TIME: 0}.get(self.quota, 1)
        self._reserved_s = now_s + min(delay_s + cost / self.bucket.rate, ADVICE_S_MAX)
        return delay_s

    def enqueue(self, resume: Callable[[], None], *, briefly: bool = False) -> None:
        """Call ``resume`` when the debt is paid and the earlier requests have been resumed."""
        (self._waiting_briefly if briefly else self._waiting)[resume] = None
        if self._timer is None:
            self._timer = self._loop.call_soon(self._advance)

    def forget(self, resume: Callable[[], None]) -> None:
        """Remove a waiting request."""
        self._waiting.pop(resume, None)
        self._waiting_briefly.pop(resume, None)

    def resume_all(self) -> None:
        """Let every waiting request check its quotas again."""
        waiting = self._waiting_briefly | self._waiting
        self._waiting, self._waiting_briefly = {}, {}
        for resume in waiting:
            self._loop.call_soon(resume)

    def _advance(self) -> None:
        now_s, self._timer = self._loop.time(), None
        if self._since_s is not None:
            self._reports.delayed(self.quota, self.owner, self.limit, now_s - self._since_s)
            self._since_s = None
        if not (self._waiting or self._waiting_briefly):
            return
        if (delay_s := self.bucket.delay_s(now_s)) > 0:
            self._since_s = now_s
            wait_s = min(max(delay_s, _WAIT_S_MIN), _WAIT_S_MAX)
            self._timer = self._loop.call_later(wait_s, self._advance)
            return
        is_brief = bool(self._waiting_briefly) and (self._brief_is_next or not self._waiting)
        self._brief_is_next = not is_brief
        queue = self._waiting_briefly if is_brief else self._waiting
        resume = next(iter(queue))
        del queue[resume]
        # In this order, the resumed request is normally charged before the next is considered.
        self._loop.call_soon(resume)
        self._timer = self._loop.call_soon(self._advance_soon)

    def _advance_soon(self) -> None:
        self._timer = self._loop.call_soon(self._advance)
