"""Decides what a destination's response means for a delivery."""

import re
from datetime import UTC
from email.utils import parsedate_to_datetime
from http import HTTPStatus

import msgspec

RETRY_AFTER_MS_MAX = 15 * 60_000
# Other client errors, such as 401 and 404, concern the destination, and an administrator can fix
# them while the notifications wait.
_REJECTIONS = {
    HTTPStatus.BAD_REQUEST,
    HTTPStatus.NOT_ACCEPTABLE,
    HTTPStatus.CONFLICT,
    HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
    HTTPStatus.UNSUPPORTED_MEDIA_TYPE,
    HTTPStatus.UNPROCESSABLE_ENTITY,
}
_HINTS = {
    400: "; check the destination's kind",
    401: "; check the credentials in the destination's URL",
    403: "; check the credentials in the destination's URL",
    404: "; check the destination's URL",
    429: "; the destination limits the rate of requests",
}


class DeliveryFailure(msgspec.Struct, frozen=True):
    """A failed attempt. The reason quotes neither the URL nor the response, which may echo it."""

    reason: str
    #: The destination works, but does not accept this message.
    is_rejection: bool = False
    retry_after_ms: int = 0


def failure_of(status: int, retry_after: str, now_ms: int) -> DeliveryFailure | None:
    """Interpret a response's status and Retry-After header. Returns None for a success."""
    if 200 <= status < 300:
        return None
    hint = ", and redirects are not followed" if 300 <= status < 400 else _HINTS.get(status, "")
    pause_ms = _retry_after_ms(retry_after, now_ms)
    if status == HTTPStatus.TOO_MANY_REQUESTS:
        pause_ms = max(pause_ms, 1000)
    pause_ms = min(max(pause_ms, 0), RETRY_AFTER_MS_MAX)
    return DeliveryFailure(
        f"the HTTP status is {status}{hint}", status in _REJECTIONS, int(pause_ms)
    )


def _retry_after_ms(header: str, now_ms: int) -> float:
    """RFC 9110, section 10.2.3, allows whole seconds or a date. Some services send fractions."""
    if re.fullmatch(r"[0-9]+(\.[0-9]+)?", header):
        return float(header) * 1000
    try:
        date = parsedate_to_datetime(header)
        return date.replace(tzinfo=date.tzinfo or UTC).timestamp() * 1000 - now_ms
    except (ValueError, OverflowError):
        return 0
