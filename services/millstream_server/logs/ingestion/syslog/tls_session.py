"""Decrypts the bytes of a syslog connection. This module does no I/O.

The event loop's own TLS discards its buffered input if the peer disconnects while reading is
paused. That would lose the last messages of every sender that is faster than the broker.
"""

import ssl
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

_RECORD_BYTES_MAX = 16 * 1024


class TlsSession:
    """The server's side of one TLS connection, which only receives."""

    def __init__(self, context: ssl.SSLContext) -> None:
        # Most senders never read. If they close a socket with unread session tickets, their kernel
        # resets the connection, and discards the messages that it has not sent yet.
        context.num_tickets = 0
        self._input = ssl.MemoryBIO()
        self._output = ssl.MemoryBIO()
        self._session = context.wrap_bio(self._input, self._output, server_side=True)
        self.is_established = False
        #: True after the sender's close_notify.
        self.has_ended = False
        #: The sender's verified certificate, if it has presented one.
        self.certificate: dict[str, Any] | None = None

    def decrypt(self, data: memoryview) -> Iterator[bytes]:
        """Yield the plaintext that these bytes complete. Raises SSLError."""
        self._input.write(data)
        with suppress(ssl.SSLWantReadError):
            if not self.is_established:
                self._session.do_handshake()
                self.is_established = True
                self.certificate = self._session.getpeercert()
            while plaintext := self._session.read(_RECORD_BYTES_MAX):
                yield plaintext
            self.has_ended = True
            self._session.unwrap()

    def take_output(self) -> bytes:
        """Return the handshake messages and alerts that must be sent."""
        return self._output.read()
