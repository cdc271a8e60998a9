"""Hands one e-mail to a mail server (RFC 5321).

No reason for a failure quotes the server's name or its replies, which may echo the user's name.
"""

import smtplib
import socket
import ssl
import threading
from collections.abc import Callable
from contextlib import closing, suppress

from millstream_server.alerts.delivery.failures import (
    DeliveryFailure,
    failure_of_recipients,
    failure_of_reply,
)
from millstream_server.alerts.delivery.payloads.mail import Mail, MailServer
from millstream_server.runtime.network.http_client import RequestError, reason_of


def send(
    mail: Mail,
    *,
    tls: Callable[[], ssl.SSLContext],
    timeout_s: float,
    is_wanted: Callable[[], bool],
) -> DeliveryFailure | None:
    """Send the e-mail, blocking. ``is_wanted`` can cancel it after the login."""
    session = _Session(mail, timeout_s)
    # The socket's timeout applies to each read, so it does not stop a server that responds slowly.
    deadline = threading.Timer(timeout_s, session.interrupt)
    deadline.daemon = True
    deadline.start()
    try:
        with closing(session):
            return session.deliver(tls, is_wanted)
    except RequestError as error:
        return DeliveryFailure(str(error))
    except OSError as error:  # this includes the errors of smtplib
        return session.failure_of(error)
    finally:
        deadline.cancel()


class _Session:
    def __init__(self, mail: Mail, timeout_s: float) -> None:
        self._mail = mail
        self._timeout_s = timeout_s
        self._smtp: smtplib.SMTP | None = None
        self._step = "the connection"
        self._has_begun_message = False
        self._is_interrupted = False

    def deliver(
        self, tls: Callable[[], ssl.SSLContext], is_wanted: Callable[[], bool]
    ) -> DeliveryFailure | None:
        mail = self._mail
        smtp = self._log_in(mail.server, tls)
        self._step = "the sender"
        _check_reply(*smtp.mail(mail.sender))
        codes = {recipient: smtp.rcpt(recipient)[0] for recipient in mail.recipients}
        if any(200 <= code < 300 for code in codes.values()):
            if not is_wanted():
                raise RequestError("the request was cancelled")
            self._step = "the message"
            self._has_begun_message = True
            _check_reply(*smtp.data(mail.content))
        with suppress(OSError):  # the server has taken responsibility for the message
            smtp.quit()
        return failure_of_recipients(codes)

    def failure_of(self, error: OSError) -> DeliveryFailure:
        if self._is_interrupted or isinstance(error.__context__ or error, TimeoutError):
            reason = f"the mail server did not finish within {self._timeout_s:g} s"
            if self._smtp is None and self._mail.server.tls != "implicit":
                reason += "; a port with implicit TLS needs smtps://"
        elif isinstance(error, smtplib.SMTPResponseException):
            return failure_of_reply(self._step, error.smtp_code)
        elif isinstance(error, smtplib.SMTPServerDisconnected):
            reason = "the mail server closed the connection"
        elif isinstance(error, smtplib.SMTPException):
            reason = "the mail server offers no login with PLAIN, LOGIN or CRAM-MD5"
        else:
            reason = reason_of(error)
        return DeliveryFailure(reason, may_have_arrived=self._has_begun_message)

    def interrupt(self) -> None:
        """Make the pending read or write fail. Another thread calls this."""
        self._is_interrupted = True
        connection = self._smtp.sock if self._smtp else None
        if connection is not None:
            with suppress(OSError):
                # The method of an SSLSocket would continue the connection without TLS.
                socket.socket.shutdown(connection, socket.SHUT_RDWR)

    def close(self) -> None:
        if self._smtp is not None:
            self._smtp.close()

    def _log_in(self, server: MailServer, tls: Callable[[], ssl.SSLContext]) -> smtplib.SMTP:
        smtp: smtplib.SMTP
        if server.tls == "implicit":
            smtp = smtplib.SMTP_SSL(
                server.host, server.port, timeout=self._timeout_s, context=tls()
            )
        else:
            smtp = smtplib.SMTP(server.host, server.port, timeout=self._timeout_s)
        self._smtp = smtp
        if self._is_interrupted:
            raise TimeoutError
        smtp.ehlo_or_helo_if_needed()
        if server.tls == "starttls" and smtp.has_extn("starttls"):
            self._step = "STARTTLS"
            smtp.starttls(context=tls())
            smtp.ehlo_or_helo_if_needed()
        elif server.tls != "implicit" and not server.allows_plain:
            raise RequestError("the mail server offers no STARTTLS, and a password needs TLS")
        if server.user:
            self._step = "the login"
            smtp.login(server.user, server.password)
        return smtp


def _check_reply(code: int, reply: bytes) -> None:
    if not 200 <= code < 300:
        raise smtplib.SMTPResponseException(code, reply)
