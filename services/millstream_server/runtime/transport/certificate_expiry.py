"""Closes a connection when its client's certificate expires.

TLS checks a certificate only in a full handshake. Closing the connection, rather than rejecting its
requests, makes the client reconnect, and so present its renewed certificate.
"""

import asyncio
import ssl
import time
from collections.abc import Callable, Mapping
from typing import Any

#: The reason for closing the connection.
EXPIRED = "the client's certificate has expired"
#: How long the requests in progress may still take. Streams then end, and their clients resume.
GRACE_S = 2.0
# The longest time between two checks, because the wall clock can jump.
_CHECK_S = 60.0


class CertificateExpiry:
    """The timer of one connection."""

    def __init__(
        self,
        certificate: Mapping[str, Any],
        shut_down: Callable[[], None],
        close: Callable[[], None],
    ) -> None:
        """``shut_down`` must stop new requests, and ``close`` must cancel the remaining ones."""
        self._expires_at_s = ssl.cert_time_to_seconds(certificate["notAfter"])
        self._shut_down = shut_down
        self._close = close
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        """Start the timer. A resumed TLS session can have a certificate that has already expired.
        Its connection is closed before this method returns."""
        if time.time() < self._expires_at_s:
            self._check()
        else:
            self._shut_down()
            self._close()

    def cancel(self) -> None:
        """Stop the timer, because the connection is closed."""
        if self._timer is not None:
            self._timer.cancel()

    def _check(self) -> None:
        call_later = asyncio.get_running_loop().call_later
        if (left_s := self._expires_at_s - time.time()) > 0:
            self._timer = call_later(min(left_s, _CHECK_S), self._check)
        else:
            self._timer = call_later(GRACE_S, self._close)
            self._shut_down()
