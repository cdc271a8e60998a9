"""Decides what a destination's response means for a delivery."""

import re
from collections.abc import Mapping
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
# A receiver that has acted redirects to its result with these. So does a proxy to its login page.
_RESULT_REDIRECTS = {HTTPStatus.FOUND, HTTPStatus.SEE_OTHER}
# A proxy has stopped waiting for a slow receiver. 524 is Cloudflare's code. Any other server error
# is an outage, through which a page must be retried.
_PROXY_TIMEOUTS = {HTTPStatus.GATEWAY_TIMEOUT, 524}
# RFC 4954, section 6.
_SMTP_LOGIN_ERRORS = {530, 534, 535, 538}
# Mail servers lock an account after many failed logins.
_LOGIN_PAUSE_MS = 60_000
_HINTS = {
    400: "; check the destination's kind",
    401: "; check the credentials in the destination's URL",
    403: "; check the credentials in the destination's URL",
    404: "; check the destination's URL",
    429: "; the destination limits the rate of requests",
}


class DeliveryFailure(msgspec.Struct, frozen=True):
    """A failed attempt. The reason never quotes the URL, and quotes the response only in a test."""

    reason: str
    #: The destination works, but does not accept this message.
    is_rejection: bool = False
    retry_after_ms: int = 0
    #: The receiver may have acted on the message, so a retry may be a duplicate.
    may_have_arrived: bool = False
    #: A retry will most likely have the same result, and not only during an outage.
    is_persistent: bool = False
    #: The recipients of an e-mail for whom the server has accepted it.
    reached: frozenset[str] = frozenset()


def failure_of(
    status: int, retry_after: str, now_ms: int, error_text: str = ""
) -> DeliveryFailure | None:
    """Interpret a response's status and Retry-After header. Returns None for a success. The
    receiver's own ``error_text`` replaces the guess at the cause."""
    if 200 <= status < 300:
        return None
    is_redirect = 300 <= status < 400
    hint = ", and redirects are not followed" if is_redirect else _HINTS.get(status, "")
    if error_text:
        hint = f', with the error "{error_text}"'
    pause_ms = _retry_after_ms(retry_after, now_ms)
    if status == HTTPStatus.TOO_MANY_REQUESTS:
        pause_ms = max(pause_ms, 1000)
    pause_ms = min(max(pause_ms, 0), RETRY_AFTER_MS_MAX)
    return DeliveryFailure(
        f"the HTTP status is {status}{hint}",
        is_rejection=status in _REJECTIONS,
        retry_after_ms=int(pause_ms),
        may_have_arrived=is_redirect or status in _PROXY_TIMEOUTS,
        is_persistent=status in _RESULT_REDIRECTS,
    )


def failure_of_reply(subject: str, code: int) -> DeliveryFailure:
    """Interpret a mail server's negative reply to a step, such as ``the sender``. Codes from 500
    are permanent (RFC 5321, section 4.2.1). Those that precede the sender, or ask for a login,
    concern the destination, and an administrator can fix them while the notifications wait."""
    if not 400 <= code < 600:
        return DeliveryFailure("the reply is not valid SMTP; check the destination's port")
    if code < 500:
        return DeliveryFailure(f"the mail server deferred {subject} with code {code}")
    reason = f"the mail server rejected {subject} with code {code}"
    if code in _SMTP_LOGIN_ERRORS:
        hint = "; check the credentials and the use of TLS in the destination's URL"
        return DeliveryFailure(reason + hint, retry_after_ms=_LOGIN_PAUSE_MS)
    return DeliveryFailure(reason, is_rejection=subject not in ("the connection", "STARTTLS"))


def failure_of_recipients(codes: Mapping[str, int]) -> DeliveryFailure | None:
    """Interpret the reply for each recipient of an e-mail. Returns None if all were accepted."""
    reached = frozenset(recipient for recipient, code in codes.items() if 200 <= code < 300)
    failed = [recipient for recipient in codes if recipient not in reached]
    if not failed:
        return None
    # The lowest code decides, so that a deferred recipient gets its retries.
    first = min(failed, key=codes.__getitem__)
    others = f" and {len(failed) - 1} more" if len(failed) > 1 else ""
    failure = failure_of_reply(f"the recipient {first}{others}", codes[first])
    return msgspec.structs.replace(failure, reached=reached)


def _retry_after_ms(header: str, now_ms: int) -> float:
    """RFC 9110, section 10.2.3, allows whole seconds or a date. Some services send fractions."""
    if re.fullmatch(r"[0-9]+(\.[0-9]+)?", header):
        return float(header) * 1000
    try:
        date = parsedate_to_datetime(header)
        return date.replace(tzinfo=date.tzinfo or UTC).timestamp() * 1000 - now_ms
    except ValueError, OverflowError:
        return 0
