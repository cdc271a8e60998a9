"""The table of the kinds of destination.

To add a kind, add a value to the enum ``AlertDestinationKind`` in ``alert_service.proto``, write a
module in this package that builds its request, and add a row to the table below. The
dispatcher, the sender, the validation and the command line read the table. The SDK and the console
read the enum.
"""

from collections.abc import Callable, Iterable, Sequence

import msgspec

from millstream_server.alerts.delivery.payloads import alertmanager, slack, webhook
from millstream_server.alerts.delivery.payloads.notification import (
    Destination,
    HttpPost,
    Notification,
)

#: Returns the request that delivers some notifications, given the wall time in milliseconds.
RequestBuilder = Callable[[Destination, Sequence[Notification], int], HttpPost]


class DestinationKind(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that distinguishes one kind of destination from the others."""

    #: The name of the enum's value, without its prefix and in lower case.
    name: str
    #: The help text of the kind's option on the command line, such as ``--slack URL``.
    option_help: str
    build_request: RequestBuilder
    notifications_per_request_max: int = 1
    #: Only first attempts are concurrent, and only those of different alerts.
    concurrent_requests_max: int = 4
    #: True if the receiver forgets its alerts, so that they must be sent again periodically.
    needs_refreshes: bool = False
    #: True if the receiver ignores a firing whose resolution follows at once.
    needs_delayed_resolutions: bool = False


def _posting(body_of: Callable[[Notification], bytes]) -> RequestBuilder:
    """Return a builder that posts a single notification to the destination's URL."""

    def build(
        destination: Destination, notifications: Sequence[Notification], wall_ms: int
    ) -> HttpPost:
        (notification,) = notifications
        headers = {"Idempotency-Key": notification.id}
        return HttpPost(url=destination.url, body=body_of(notification), headers=headers)

    return build


_ROWS = (
    DestinationKind(
        name="webhook",
        option_help="Notify a JSON webhook. `@FILE` reads a URL from a file.",
        build_request=_posting(webhook.body),
    ),
    DestinationKind(
        name="slack",
        option_help="Notify a Slack-compatible incoming webhook.",
        build_request=_posting(slack.body),
    ),
    DestinationKind(
        name="alertmanager",
        option_help="Notify a Prometheus Alertmanager.",
        build_request=alertmanager.request,
        notifications_per_request_max=64,
        concurrent_requests_max=1,
        needs_refreshes=True,
        needs_delayed_resolutions=True,
    ),
)
#: By name, in the order in which help texts and errors list them.
DESTINATION_KINDS = {kind.name: kind for kind in _ROWS}


def alternatives(names: Iterable[str]) -> str:
    """Return a list for a message, such as ``webhook, slack or alertmanager``."""
    *others, last = names
    return f"{', '.join(others)} or {last}"
