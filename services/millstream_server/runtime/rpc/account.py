"""The interface through which handlers charge a client's quotas and wait for them."""

import math
import sys
from collections.abc import Callable, Sequence

from millstream_protocol.errors import ServiceError

# The names of the quotas. ``millstream_metadata.security.quotas`` describes them.
BYTES_IN = "producer_byte_rate"
BYTES_OUT = "consumer_byte_rate"
REQUESTS = "request_rate"
PARTITIONS = "controller_mutation_rate"
SEARCH_TIME = "search_percentage"
CONNECTIONS = "connection_count"

#: The quotas that a request with records waits for.
WRITING = (REQUESTS, BYTES_IN)


class Account:
    """The quotas of one client on this node. This base class limits nothing.

    Usage is charged in full, even if it exceeds what is left of the quota. The client is then in
    debt, and its next request waits. A request of any size therefore gets through.
    """

    #: False if no quota applies now, so that hot paths can skip the methods.
    limited = False
    #: A response with records should not be larger than this.
    response_bytes_max = sys.maxsize

    def charge(self, quota: str, amount: float) -> None:
        """Record usage. A negative amount is a refund."""

    def charge_write(self, size: int) -> bool:
        """Record a request with ``size`` bytes of records. Returns True if the next must wait."""
        return False

    def available(self, quota: str) -> float:
        """Return how much of a quota the client can use now without going into debt."""
        return math.inf

    def delay_ms(self, quotas: Sequence[str]) -> int:
        """Return how long the client should wait before it uses these quotas again."""
        return 0

    def excess(self, quotas: Sequence[str]) -> ServiceError | None:
        """Return a THROTTLED error that describes the exceeded quota, if there is one."""
        return None

    def hold(self, quotas: Sequence[str], resume: Callable[[], None]) -> bool:
        """Return True if one of the quotas is exceeded, and call ``resume`` once when it is time to
        try again."""
        return False

    def forget(self, resume: Callable[[], None]) -> None:
        """Cancel a ``hold``."""

    async def wait(self, quotas: Sequence[str]) -> None:
        """Wait while one of the quotas is exceeded."""

    async def admit(self, quotas: Sequence[str], size: int, remaining_s: float | None) -> None:
        """Wait briefly for the quotas, and raise ServiceError THROTTLED if that is not enough.
        ``size`` is the memory that the request holds, and ``remaining_s`` its timeout."""

    def connect(self, connection: str) -> None:
        """Count a connection, unless it is counted already. Raises ServiceError THROTTLED if the
        client has too many."""


UNLIMITED = Account()
