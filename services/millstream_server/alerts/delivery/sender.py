"""Makes one attempt to deliver notifications."""

import asyncio
import ssl
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future

from msgspec.structs import replace

from millstream_server.alerts.delivery import error_texts, smtp_client
from millstream_server.alerts.delivery.failures import DeliveryFailure, failure_of
from millstream_server.alerts.delivery.group_timers import GroupTimers, timers_of
from millstream_server.alerts.delivery.payloads import alertmanager
from millstream_server.alerts.delivery.payloads.kinds import DESTINATION_KINDS
from millstream_server.alerts.delivery.payloads.mail import Mail
from millstream_server.alerts.delivery.payloads.notification import (
    Destination,
    HttpPost,
    Notification,
)
from millstream_server.runtime.network import http_client

#: Less than a client's default ``request.timeout.ms``, which the test of a destination must meet.
_TIMEOUT_S = 20.0
#: Firings wait while the status of their Alertmanager is read.
_STATUS_TIMEOUT_S = 3.0
_STATUS_BYTES_MAX = 4 * 1024 * 1024


class NotificationSender:
    """Sends to destinations. It trusts the system's CAs, and those in ``ca_file``."""

    def __init__(self, ca_file: str, may_send: Callable[[], bool] = lambda: True) -> None:
        """``may_send`` is called on the event loop, after connecting."""
        self._may_send = may_send
        self._ca_file = ca_file
        self._tls: ssl.SSLContext | None = None

    async def post(
        self,
        destination: Destination,
        notifications: Sequence[Notification],
        wall_ms: int,
        reached: frozenset[str] = frozenset(),
        *,
        quotes_error: bool = False,
    ) -> DeliveryFailure | None:
        """Send one request. The destination's kind limits the number of notifications in it. An
        e-mail skips the recipients that an earlier attempt has ``reached``. With ``quotes_error``,
        the failure has the receiver's explanation, and must be neither stored nor logged."""
        loop = asyncio.get_running_loop()

        def may_send() -> bool:
            permission: Future[bool] = Future()
            loop.call_soon_threadsafe(lambda: permission.set_result(self._may_send()))
            return permission.result(_TIMEOUT_S)

        def send() -> DeliveryFailure | None:
            request = DESTINATION_KINDS[destination.kind].build_request(
                destination, notifications, wall_ms
            )
            if isinstance(request, Mail):
                return self._send_mail(request, reached, may_send)
            return self._send_http(destination, request, wall_ms, may_send, quotes_error)

        if not destination.url:
            return DeliveryFailure(
                "backups omit its URL: enter it again with `millstream alert destination create`"
            )
        failure = await _in_own_thread(send)
        if failure:
            self._tls = None  # the next attempt reads renewed CAs
        return failure

    async def read_timers(self, destination: Destination) -> GroupTimers:
        """Ask an Alertmanager for its timers. A proxy may forbid that, so a failure is no error."""

        def read() -> GroupTimers:
            response = http_client.request(
                "GET",
                alertmanager.endpoint(destination.url, "status"),
                {},
                tls=self._tls_context,
                timeout_s=_STATUS_TIMEOUT_S,
                read_bytes=_STATUS_BYTES_MAX,
            )
            return timers_of(response.body)

        timers = await _in_own_thread(read)
        return timers if isinstance(timers, GroupTimers) else GroupTimers()

    async def send_test(self, destination: Destination, cluster: str, wall_ms: int) -> str:
        """Send a test notification once. Returns the reason for a failure, or an empty string.
        Only an administrator may see that reason, because it can quote the receiver."""
        notification = Notification(
            id=f"test-{wall_ms}",
            cluster=cluster,
            rule="millstream-test",
            kind="test",
            status="firing",
            summary=f"This is a test of the destination {destination.name}.",
            started_ms=wall_ms,
            at_ms=wall_ms,
        )
        failure = await self.post(destination, [notification], wall_ms, quotes_error=True)
        return failure.reason if failure else ""

    def _send_mail(
        self, mail: Mail, reached: frozenset[str], may_send: Callable[[], bool]
    ) -> DeliveryFailure | None:
        recipients = tuple(address for address in mail.recipients if address not in reached)
        return smtp_client.send(
            replace(mail, recipients=recipients),
            tls=self._tls_context,
            timeout_s=_TIMEOUT_S,
            is_wanted=may_send,
        )

    def _send_http(
        self,
        destination: Destination,
        request: HttpPost,
        wall_ms: int,
        may_send: Callable[[], bool],
        quotes_error: bool,
    ) -> DeliveryFailure | None:
        try:
            response = http_client.request(
                "POST",
                request.url,
                {"Content-Type": request.content_type, **request.headers},
                request.body,
                tls=self._tls_context,
                timeout_s=_TIMEOUT_S,
                read_bytes=error_texts.BODY_BYTES_MAX if quotes_error else 0,
                read_statuses=error_texts.STATUSES,
                is_wanted=may_send,
            )
        except http_client.RequestError as error:
            was_sent = isinstance(error, http_client.NoResponseError)
            return DeliveryFailure(str(error), may_have_arrived=was_sent)
        retry_after = response.headers.get("Retry-After", "")
        quoted = error_texts.error_text(response.body, destination) if response.body else ""
        return failure_of(response.status, retry_after, wall_ms, quoted)

    def _tls_context(self) -> ssl.SSLContext:
        context = self._tls
        if context is None:
            context = http_client.tls_context()
            try:
                if self._ca_file:
                    context.load_verify_locations(self._ca_file)
            except OSError as error:
                problem = f"cannot use alerts.ca.file: {error.strerror}"
                raise http_client.RequestError(problem) from None
            self._tls = context
        return context


async def _in_own_thread[Result](work: Callable[[], Result]) -> Result | DeliveryFailure:
    """In a pool, dead destinations would delay the others, and the node's exit."""
    result: Future[Result | DeliveryFailure] = Future()

    def run() -> None:
        if result.set_running_or_notify_cancel():
            try:
                result.set_result(work())
            except Exception as error:  # noqa: BLE001 - its message could contain the URL
                result.set_result(DeliveryFailure(f"sending failed ({type(error).__name__})"))

    try:
        threading.Thread(target=run, name="alert-delivery", daemon=True).start()
    except RuntimeError:
        return DeliveryFailure("the node cannot start a thread")
    return await asyncio.wrap_future(result)
