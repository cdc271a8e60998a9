"""Draws the values that the fleet's lines contain: users, addresses, IDs, durations and times."""

import time
from collections import deque
from collections.abc import Sequence
from functools import lru_cache
from random import Random
from typing import NamedTuple

from tools.benchmarks.search.entries import NODES

USERS = 200_000
# The services of a request log at about the same time, so they share the latest trace IDs.
_ACTIVE_TRACES = 6


class FleetRandom(Random):
    """A source of random values, with the state that the services share."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        #: The number of the latest order.
        self.order = 4_100_000
        self._traces = deque([self.hex(32)], _ACTIVE_TRACES)

    def below(self, limit: int) -> int:
        """Like ``randrange``, but several times as fast."""
        return int(self.random() * limit)

    def pick[Item](self, items: Sequence[Item]) -> Item:
        """Like ``choice``, but several times as fast."""
        return items[int(self.random() * len(items))]

    def hex(self, digits: int) -> str:
        """Return an even number of hexadecimal digits."""
        return self.randbytes(digits // 2).hex()

    def uuid(self) -> str:
        """Return a UUID of version 4."""
        text = self.hex(30)
        return f"{text[:8]}-{text[8:12]}-4{text[12:15]}-a{text[15:18]}-{text[18:]}"

    def new_trace(self) -> str:
        """Start a trace, and return its ID."""
        self._traces.append(self.hex(32))
        return self._traces[-1]

    def trace(self) -> str:
        """Return the ID of an active trace."""
        return self.pick(self._traces)

    def user(self) -> int:
        """Return a user's number. A few users are far more active than the others."""
        return int(USERS * self.random() ** 4)

    def duration_ms(self) -> float:
        """Return a duration with a median of 25 ms and a long tail."""
        return self.lognormvariate(3.2, 1.1)

    def pod_address(self) -> str:
        """Return an IP address within the cluster."""
        return f"10.42.{self.below(NODES)}.{2 + self.below(40)}"

    def port(self) -> int:
        """Return an ephemeral port."""
        return 32_768 + self.below(28_000)


def address_of(user: int) -> str:
    """Return a user's IP address. Its first number always has three digits."""
    bits = user * 2_654_435_761 % 2**32  # Knuth's multiplicative hash
    return f"{100 + bits % 99}.{bits >> 8 & 255}.{bits >> 16 & 255}.{bits >> 24}"


class SecondTexts(NamedTuple):
    """A whole second in UTC, in the notation of each format."""

    unix: int
    iso: str
    spaced: str
    access_log: str
    nginx_error: str
    syslog: str
    klog: str
    redis: str


@lru_cache(maxsize=8)
def second_texts(unix: int) -> SecondTexts:
    """Format a time in seconds since 1970."""
    parts = time.gmtime(unix)
    return SecondTexts(
        unix=unix,
        iso=time.strftime("%Y-%m-%dT%H:%M:%S", parts),
        spaced=time.strftime("%Y-%m-%d %H:%M:%S", parts),
        access_log=time.strftime("%d/%b/%Y:%H:%M:%S +0000", parts),
        nginx_error=time.strftime("%Y/%m/%d %H:%M:%S", parts),
        syslog=time.strftime("%b %e %H:%M:%S", parts),
        klog=time.strftime("%m%d %H:%M:%S", parts),
        redis=time.strftime("%d %b %Y %H:%M:%S", parts),
    )


class Moment(NamedTuple):
    """The time of a line."""

    second: SecondTexts
    #: The six digits after the decimal point.
    micros: str

    @property
    def millis(self) -> str:
        """The three digits after the decimal point."""
        return self.micros[:3]
