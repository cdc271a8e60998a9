"""A real SMTP server on loopback."""

import asyncio
import email
import email.policy
from contextlib import asynccontextmanager
from typing import NamedTuple

from aiosmtpd.smtp import SMTP, AuthResult

#: As in a URL. The password is ``s3cret/@``.
CREDENTIALS = "ann%40example.com:s3cret%2F%40"


class ReceivedMail(NamedTuple):
    recipients: list[str]
    message: email.message.EmailMessage
    is_encrypted: bool


class Mailbox:
    """Records e-mails and logins. ``replies`` maps a sender, a recipient or ``DATA`` to a reply."""

    def __init__(self):
        self.port, self.mails, self.logins, self.replies = 0, [], [], {}
        self.may_reply = asyncio.Event()
        self.may_reply.set()

    def authenticate(self, server, session, envelope, mechanism, credentials):
        self.logins.append(credentials.login)
        return AuthResult(success=credentials == (b"ann@example.com", b"s3cret/@"), handled=False)

    async def handle_MAIL(self, server, session, envelope, address, options):
        envelope.mail_from = address
        return self.replies.get(address, "250 OK")

    async def handle_RCPT(self, server, session, envelope, address, options):
        if address not in self.replies:
            envelope.rcpt_tos.append(address)
        return self.replies.get(address, "250 OK")

    async def handle_DATA(self, server, session, envelope):
        message = email.message_from_bytes(envelope.content, policy=email.policy.default)
        is_encrypted = server.transport.get_extra_info("ssl_object") is not None
        self.mails.append(ReceivedMail(envelope.rcpt_tos, message, is_encrypted))
        await self.may_reply.wait()
        return self.replies.get("DATA", "250 OK")


@asynccontextmanager
async def mail_server(*, starttls=None, implicit_tls=None):
    """Serve on the running event loop. The arguments are TLS contexts."""
    mailbox = Mailbox()

    def session():
        return SMTP(
            mailbox,
            hostname="mail.invalid",
            tls_context=starttls,
            authenticator=mailbox.authenticate,
            auth_require_tls=False,
        )

    loop = asyncio.get_running_loop()
    server = await loop.create_server(session, "127.0.0.1", 0, ssl=implicit_tls)
    mailbox.port = server.sockets[0].getsockname()[1]
    try:
        yield mailbox
    finally:
        mailbox.may_reply.set()
        server.close()
