"""Makes one attempt to deliver notifications."""

import asyncio
import ssl
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future

from millstream_server.alerts.delivery.failures import DeliveryFailure, failure_of
from millstream_server.alerts.delivery.payloads.kinds import DESTINATION_KINDS
from millstream_server.alerts.delivery.payloads.notification import Destination, Notification
from millstream_server.runtime.network import http_client

_TIMEOUT_S = 10.0


class NotificationSender:
    """Posts to destinations. It trusts the system's CAs, and those in ``ca_file``."""

    def __init__(self, ca_file: str, may_send: Callable[[], bool] = lambda: True) -> None:
        """``may_send`` is called on the event loop, after connecting."""
        self._may_send = may_send
        self._ca_file = ca_file
        self._tls: ssl.SSLContext | None = None

    async def post(
        self, destination: Destination, notifications: Sequence[Notification], wall_ms: int
    ) -> DeliveryFailure | None:
        """Send one request. The destination's kind limits the number of notifications in it."""
        loop = asyncio.get_running_loop()
        result: Future[DeliveryFailure | None] = Future()

        def may_send() -> bool:
            permission: Future[bool] = Future()
            loop.call_soon_threadsafe(lambda: permission.set_result(self._may_send()))
            return permission.result(_TIMEOUT_S)

        def run() -> None:
            if result.set_running_or_notify_cancel():
                try:
                    result.set_result(self._post(destination, notifications, wall_ms, may_send))
                except Exception as error:  # noqa: BLE001 - its message could contain the URL
                    result.set_result(DeliveryFailure(f"sending failed ({type(error).__name__})"))

        try:
            # In a pool, dead destinations would delay the others, and the node's exit.
            threading.Thread(target=run, name="alert-delivery", daemon=True).start()
        except RuntimeError:
            return DeliveryFailure("the node cannot start a thread")
        return await asyncio.wrap_future(result)

    async def send_test(self, destination: Destination, cluster: str, wall_ms: int) -> str:
        """Send a test notification once. Returns the reason for a failure, or an empty string."""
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
        failure = await self.post(destination, [notification], wall_ms)
        return failure.reason if failure else ""

    def _post(
        self,
        destination: Destination,
        notifications: Sequence[Notification],
        wall_ms: int,
        may_send: Callable[[], bool],
    ) -> DeliveryFailure | None:
        if not destination.url:
            return DeliveryFailure(
                "backups omit its URL: enter it again with `millstream alert destination create`"
            )
        kind = DESTINATION_KINDS[destination.kind]
        request = kind.build_request(destination, notifications, wall_ms)
        try:
            response = http_client.request(
                "POST",
                request.url,
                {"Content-Type": "application/json", **request.headers},
                request.body,
                tls=self._tls_context,
                timeout_s=_TIMEOUT_S,
                is_wanted=may_send,
            )
        except http_client.RequestError as error:
            self._tls = None  # the next attempt reads renewed CAs
            return DeliveryFailure(str(error))
        return failure_of(response.status, response.headers.get("Retry-After", ""), wall_ms)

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
