"""E-mail reaches a real SMTP server on loopback, and a password travels only with TLS."""

import asyncio
import ssl
from random import Random

import pytest
import trustme

from millstream_server.alerts.delivery import dispatcher, sender, smtp_client
from millstream_server.alerts.delivery.payloads import mail
from millstream_server.alerts.delivery.payloads.notification import Destination
from tests.fakes.mail_server import CREDENTIALS, mail_server
from tests.fakes.manual_clock import ManualClock
from tests.fakes.notifications import TIME_MS, notification
from tests.waiting import until

ANN, BOB, SENDER = "ann@example.com", "bob@example.com", "alerts@example.com"
FIRING = notification()
AUTHORITY = trustme.CA()


@pytest.fixture(autouse=True)
def _without_deadline(monkeypatch):
    monkeypatch.setattr(sender, "_TIMEOUT_S", 300)
    monkeypatch.setattr(dispatcher, "_POLL_S", 0.01)


@pytest.fixture
def ca_file(tmp_path):
    AUTHORITY.cert_pem.write_to_path(tmp_path / "ca.pem")
    return str(tmp_path / "ca.pem")


def certificate(host="127.0.0.1"):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    AUTHORITY.issue_cert(host).configure_cert(context)
    return context


def destination(mailbox, start="smtp://", end=""):
    url = f"{start}127.0.0.1:{mailbox.port}{end}"
    return Destination(name="team", kind="email", url=url, recipients=(ANN, BOB), sender=SENDER)


async def send(to, sent=FIRING, ca_file=""):
    mail.check(to)
    return await sender.NotificationSender(ca_file).post(to, [sent], TIME_MS)


async def test_a_relay_without_login_gets_the_exact_text_and_one_thread():
    line = "größe <b> 203.0.113.7 ```" + "x" * 200
    firing = notification(line=line, group={"host": "wéb.prod\r\nBcc: eve@example.com"})
    others = {"id": "again", "is_reminder": True}, {"status": "resolved"}, {"started_ms": 9}
    async with mail_server() as mailbox:
        for sent in (firing, *(notification(group=firing.group, **other) for other in others)):
            assert await send(destination(mailbox), sent) is None
    first, reminder, resolution, later = (received.message for received in mailbox.mails)
    assert (mailbox.mails[0].recipients, mailbox.logins) == ([ANN, BOB], [])
    assert first["Subject"] == r"Firing: errors (wéb.prod\r\nBcc: eve@example.com)"
    assert "Bcc" not in first
    assert f"Sample: {line}" in first.get_content()
    assert firing.link in first.get_content()
    assert reminder["Subject"].startswith("Still firing: errors")
    assert reminder["In-Reply-To"] == resolution["References"] == first["Message-ID"]
    assert len({received.message["Message-ID"] for received in mailbox.mails}) == 4
    assert "In-Reply-To" not in later


async def test_an_encoded_word_in_a_group_adds_no_header():
    async with mail_server() as mailbox:
        await send(destination(mailbox), notification(group={"a": "=?utf-8?q?=0D=0ABcc:_eve?="}))
    ((_, message, _),) = mailbox.mails
    assert (message["Subject"], message["Bcc"]) == ("Firing: errors", None)


@pytest.mark.parametrize(("scheme", "option"), [("smtp", "starttls"), ("smtps", "implicit_tls")])
async def test_the_login_follows_a_check_of_the_certificate(scheme, option, ca_file):
    start = f"{scheme}://{CREDENTIALS}@"
    async with mail_server(**{option: certificate("other.invalid")}) as mailbox:
        failure = await send(destination(mailbox, start), ca_file=ca_file)
        assert "certificate is not trusted" in failure.reason
    async with mail_server(**{option: certificate()}) as mailbox:
        assert "certificate is not trusted" in (await send(destination(mailbox, start))).reason
        assert mailbox.logins == []
        assert await send(destination(mailbox, start), ca_file=ca_file) is None
    assert (mailbox.logins, mailbox.mails[0].is_encrypted) == ([ANN.encode()], True)


async def test_only_loopback_gets_a_password_without_tls(monkeypatch):
    async with mail_server() as mailbox:
        to = destination(mailbox, f"smtp://{CREDENTIALS}@")
        assert await send(to) is None
        monkeypatch.setattr(mail, "is_loopback", lambda host: False)
        assert "offers no STARTTLS" in (await send(to)).reason
    assert (len(mailbox.logins), len(mailbox.mails)) == (1, 1)


async def test_a_relay_with_an_untrusted_certificate_can_be_used_without_tls():
    async with mail_server(starttls=certificate()) as mailbox:
        assert await send(destination(mailbox, end="?tls=off")) is None
    assert not mailbox.mails[0].is_encrypted


async def test_a_wrong_password_waits_for_the_administrator():
    async with mail_server() as mailbox:
        failure = await send(destination(mailbox, "smtp://ann:s3cret@"))
    assert "rejected the login with code 535; check the credentials" in failure.reason
    assert (failure.is_rejection, failure.retry_after_ms) == (False, 60_000)


@pytest.mark.parametrize("code", [451, 550])
@pytest.mark.parametrize("subjects", [[SENDER], [ANN, BOB], ["DATA"]], ids=str)
async def test_only_a_permanent_error_is_a_rejection(subjects, code):
    async with mail_server() as mailbox:
        mailbox.replies = dict.fromkeys(subjects, f"{code} s3cret")
        failure = await send(destination(mailbox))
    assert failure.reason.endswith(f"with code {code}")
    assert (failure.is_rejection, failure.may_have_arrived) == (code == 550, False)


async def test_a_message_without_a_reply_may_have_arrived():
    async with mail_server() as mailbox:
        mailbox.may_reply.clear()
        session = smtp_client._Session(mail.request(destination(mailbox), FIRING), 300)
        delivery = asyncio.create_task(asyncio.to_thread(session.deliver, None, lambda: True))
        await until(lambda: mailbox.mails)
        session.interrupt()
        with pytest.raises(OSError, match="closed") as error:
            await delivery
    failure = session.failure_of(error.value)
    assert failure.reason == "the mail server did not finish within 300 s"
    assert failure.may_have_arrived


async def test_a_node_that_may_be_deposed_sends_no_message():
    async with mail_server() as mailbox:
        deposed = sender.NotificationSender("", lambda: False)
        failure = await deposed.post(destination(mailbox), [FIRING], TIME_MS)
    assert (failure.reason, mailbox.mails) == ("the request was cancelled", [])


@pytest.mark.parametrize("code", [450, 550])
async def test_a_failing_recipient_causes_no_duplicates_for_the_others(code):
    clock, outcomes = ManualClock(), []

    def advance():
        clock.advance(30_000)
        return outcomes

    async with mail_server() as mailbox:
        mailbox.replies[BOB] = f"{code} no"
        to = destination(mailbox)
        deliveries = dispatcher.NotificationDispatcher(
            lambda _: to, outcomes.append, clock, Random(1)
        )
        deliveries.send("team", FIRING)
        assert f"recipient {BOB}" in await until(lambda: deliveries.statuses()[0].error)
        if code == 450:
            mailbox.replies.clear()
        (outcome,) = await until(advance)
        await deliveries.close()
    recipients = [received.recipients for received in mailbox.mails]
    if code == 450:
        assert (recipients, outcome.error) == ([[ANN], [BOB]], "")
    else:
        assert recipients == [[ANN]]
        assert outcome.error.endswith("with code 550; the other recipients have it")
