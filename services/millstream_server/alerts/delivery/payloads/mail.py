"""An e-mail in plain text (RFC 5322), and the address of its mail server."""

import hashlib
import re
from datetime import datetime
from typing import Literal
from urllib.parse import unquote, urlsplit

import msgspec

from millstream_server.alerts.delivery.payloads import text
from millstream_server.alerts.delivery.payloads.notification import Destination, Notification
from millstream_server.alerts.delivery.payloads.urls import check_url
from millstream_server.runtime.network.addresses import is_loopback

RECIPIENTS_MAX = 50
_ADDRESS_LENGTH_MAX = 254
_ATOM = r"[A-Za-z0-9!#$%&'*+/=?^_`{|}~-]+"
_ADDRESS = re.compile(rf"{_ATOM}(\.{_ATOM})*@[A-Za-z0-9-]+(\.[A-Za-z0-9-]+)*")
_WITHOUT_TLS = "tls=off"


class MailServer(msgspec.Struct, frozen=True, kw_only=True):
    """The parts of an SMTP URL. The representation omits them, because they are secrets."""

    host: str
    port: int
    #: With ``starttls``, a server that does not offer it is used without TLS if ``allows_plain``.
    tls: Literal["implicit", "starttls", "off"]
    user: str
    password: str

    @property
    def allows_plain(self) -> bool:
        """True if a connection without TLS would send no password over a network."""
        return not self.user or is_loopback(self.host)

    def __repr__(self) -> str:
        return "MailServer()"


class Mail(msgspec.Struct, frozen=True, kw_only=True):
    """A message with its envelope."""

    server: MailServer
    sender: str
    recipients: tuple[str, ...]
    content: bytes


def check(destination: Destination) -> None:
    """Raise ValueError unless the URL and the addresses are valid."""
    _check_server(destination.url)
    if not 0 < len(destination.recipients) <= RECIPIENTS_MAX:
        raise ValueError(f"an e-mail needs 1 to {RECIPIENTS_MAX} recipients")
    if not destination.sender:
        raise ValueError("an e-mail needs a sender")
    _check_address("the sender", destination.sender)
    for number, recipient in enumerate(destination.recipients, 1):
        _check_address(f"recipient number {number}", recipient)


def request(destination: Destination, notification: Notification) -> Mail:
    """Return the e-mail. Reminders and the resolution are replies to the firing."""
    # The command line imports the table of kinds, and should not load these modules.
    from email.message import EmailMessage
    from email.policy import SMTP

    domain = destination.sender.rpartition("@")[2]
    firing_id = _message_id(notification.incident_id, destination.name, domain)
    message = EmailMessage(SMTP)
    message["From"] = f"Millstream <{destination.sender}>"
    message["To"] = ", ".join(destination.recipients)
    message["Subject"] = _subject(notification)
    message["Date"] = datetime.fromisoformat(text.iso_time(notification.at_ms))
    if notification.status == "firing" and not notification.is_reminder:
        message["Message-ID"] = firing_id
    else:
        message["Message-ID"] = _message_id(notification.id, destination.name, domain)
        message["In-Reply-To"] = firing_id
        message["References"] = firing_id
    message["Auto-Submitted"] = "auto-generated"  # RFC 3834: no out-of-office replies
    message.set_content(_body(notification), cte="quoted-printable")
    return Mail(
        server=server_of(destination.url),
        sender=destination.sender,
        recipients=destination.recipients,
        # Folding at 78 characters would turn a long message id into encoded words.
        content=message.as_bytes(policy=SMTP.clone(max_line_length=998)),
    )


def server_of(url: str) -> MailServer:
    """Parse a valid URL. The default ports are those of RFC 8314, or 25 for a relay."""
    parts = urlsplit(url)
    tls: Literal["implicit", "starttls", "off"]
    if parts.scheme == "smtps":
        tls = "implicit"
        default_port = 465
    else:
        tls = "off" if parts.query == _WITHOUT_TLS else "starttls"
        default_port = 587 if parts.username else 25
    return MailServer(
        host=parts.hostname or "",
        port=parts.port or default_port,
        tls=tls,
        user=unquote(parts.username or ""),
        password=unquote(parts.password or ""),
    )


def _check_server(url: str) -> None:
    encoding_hint = "percent-encode the characters / ? # and % in a password"
    if re.search("://.*[/?#].*@", url):
        raise ValueError(encoding_hint)
    check_url(url, "smtp")
    parts = urlsplit(url)
    server = server_of(url)
    if parts.path.strip("/") or parts.fragment or (parts.query and server.tls != "off"):
        raise ValueError(f"the URL must end after the port; only smtp:// may add ?{_WITHOUT_TLS}")
    if bool(server.user) != bool(server.password):
        raise ValueError("the URL needs both a user and a password, or neither")
    if not re.fullmatch("[ -~]*", server.user + server.password):
        raise ValueError(f"the user and the password must be printable ASCII; {encoding_hint}")
    if server.tls == "off" and not server.allows_plain:
        raise ValueError(f"a password is sent only with TLS: remove ?{_WITHOUT_TLS}")


def _check_address(subject: str, address: str) -> None:
    if len(address) > _ADDRESS_LENGTH_MAX or "=?" in address or not _ADDRESS.fullmatch(address):
        raise ValueError(f"{subject} must be one ASCII address, such as oncall@example.com")


def _message_id(key: str, destination: str, domain: str) -> str:
    """A retry has the same id, so that a mailbox can discard it. Another destination has not."""
    digest = hashlib.sha256(f"{destination} {key}".encode()).hexdigest()[:32]
    return f"<{digest}@{domain}>"


def _subject(notification: Notification) -> str:
    """Mail readers decode ``=?...?=`` (RFC 2047) in a subject, so such a group is left out."""
    headline = text.headline(notification)
    return text.title(notification) if "=?" in headline else headline


def _body(notification: Notification) -> str:
    labels = ", ".join(f"{name}={value}" for name, value in sorted(notification.labels.items()))
    facts = {
        text.LINK_TITLE: notification.link,
        "Firing since": text.iso_time(notification.started_ms),
        "Labels": labels,
        "Cluster": notification.cluster,
        "Notification": notification.id,
    }
    footer = "\n".join(f"{name}: {value}" for name, value in facts.items() if value)
    paragraphs = text.report(notification), notification.description, footer
    return "\n\n".join(filter(None, paragraphs))
