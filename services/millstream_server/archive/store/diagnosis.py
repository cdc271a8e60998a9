"""Finds the cause of an obstore error, which reveals it only in its text.

That text includes whole URLs and responses, in which S3 and Azure repeat tokens and signatures. So
only selected parts of it reach a message. For example, a text with ``status code: 403 Forbidden``
and ``<Code>AccessDenied</Code>`` becomes "access is denied (AccessDenied)". The code decides the
cause, and the status does so only for an unknown code.
"""

import html
import re
from collections.abc import Sequence
from typing import NamedTuple

from millstream_server.archive.store.errors import MissingObjectError, StoreError, StoreErrorCause

_DETAIL_LENGTH_MAX = 300
_DEBUG_HEADING = "\n\nDebug source:"
_STATUS = r"status code: (\d{3}[^:]*)"
_CODE = r"(?:<Code>|\(code: )(\w+)"
_MESSAGE = r"<Message>([^<]*)"
_CODES = {
    StoreErrorCause.MISSING_OBJECT: ("NoSuchKey", "NoSuchVersion", "BlobNotFound"),
    StoreErrorCause.MISSING_BUCKET: ("NoSuchBucket", "ContainerNotFound", "InvalidBucketName"),
    StoreErrorCause.CREDENTIALS: (
        "InvalidAccessKeyId",
        "SignatureDoesNotMatch",
        "ExpiredToken",
        "InvalidToken",
        "InvalidTokenId",
        "AuthenticationFailed",
    ),
    StoreErrorCause.DENIED: ("AccessDenied",),
    StoreErrorCause.WRONG_REGION: (
        "PermanentRedirect",
        "InvalidRegion",
        "IllegalLocationConstraintException",
    ),
    StoreErrorCause.WRONG_CLOCK: ("RequestTimeTooSkewed",),
    StoreErrorCause.FULL: ("QuotaExceeded", "XMinioAdminBucketQuotaExceeded"),
    StoreErrorCause.BUSY: (
        "SlowDown",
        "ServerBusy",
        "InternalError",
        "RequestTimeout",
        "OperationAborted",
    ),
    StoreErrorCause.COLD: ("InvalidObjectState", "BlobArchived", "BlobBeingRehydrated"),
    StoreErrorCause.LOCKED: (
        "ObjectLocked",
        "ObjectLockedByBucketPolicy",
        "RetentionPolicyNotMet",
        "ObjectUnderActiveHold",
        "BlobImmutableDueToPolicy",
        "BlobImmutableDueToLegalHold",
        "FileImmutable",
    ),
}
# Amazon S3 and MinIO report a lock with a general code.
_LOCK_MESSAGE = re.compile(r"(?i)protected by object lock|WORM protected")
_STATUSES = {
    "301": StoreErrorCause.WRONG_REGION,
    "401": StoreErrorCause.CREDENTIALS,
    "403": StoreErrorCause.DENIED,
    "416": StoreErrorCause.CORRUPT,
    "429": StoreErrorCause.BUSY,
    "503": StoreErrorCause.BUSY,
    "507": StoreErrorCause.FULL,
}
_SUMMARIES = {
    StoreErrorCause.MISSING_BUCKET: "the bucket does not exist",
    StoreErrorCause.CREDENTIALS: "the server rejected the credentials",
    StoreErrorCause.DENIED: "access is denied",
    StoreErrorCause.WRONG_REGION: "the bucket is in another region",
    StoreErrorCause.WRONG_CLOCK: "this machine's clock differs from the server's",
    StoreErrorCause.FULL: "the bucket is full",
    StoreErrorCause.BUSY: "the server is busy",
    StoreErrorCause.COLD: "the object is in a cold storage class",
    StoreErrorCause.LOCKED: "the object is locked",
    StoreErrorCause.CORRUPT: "the object is shorter than expected",
    StoreErrorCause.FAILED: "the server failed the request",
}
_CREDENTIAL_REQUEST = re.compile(
    r"token request|/latest/(api/token|meta-data/)|//169\.254\.|AssumeRoleWithWebIdentity"
)


class ServerRejection(NamedTuple):
    """A server's rejection. The status is 0 without a response, and for one key of a deletion."""

    status: int
    code: str = ""
    message: str = ""


def response_in(text: str) -> ServerRejection:
    """Return the response in the text of an obstore error. Its message may contain secrets."""
    summary = text.partition(_DEBUG_HEADING)[0]
    status = _find(_STATUS, summary)
    return ServerRejection(int(status[:3] or 0), _find(_CODE, summary), _find(_MESSAGE, summary))


def diagnose(text: str, secrets: Sequence[str]) -> StoreError:
    """Convert the text of an obstore error."""
    summary, _, debug = text.partition(_DEBUG_HEADING)
    status = _find(_STATUS, summary)
    code = _find(_CODE, summary)
    if _CREDENTIAL_REQUEST.search(summary):
        return StoreError(
            StoreErrorCause.CREDENTIALS,
            "the environment has no keys, and the cloud issued no credentials "
            f"({code or status or 'no response'})",
        )
    if "redirect without LOCATION" in summary:
        return StoreError(StoreErrorCause.WRONG_REGION, _SUMMARIES[StoreErrorCause.WRONG_REGION])
    if status or code:
        return _diagnose_response(summary, status, code, secrets)
    if "HTTP error" in summary:
        return _diagnose_connection(summary, debug)
    return StoreError(StoreErrorCause.FAILED, redacted(summary, secrets))


def redacted(text: str, secrets: Sequence[str]) -> str:
    """Return the start of the first line, without secrets and without the queries of URLs."""
    for secret in secrets:
        text = text.replace(secret, "***")
    return re.sub(r"\?\S+|(?<=://)[^/\s]*@", "", text.partition("\n")[0])[:_DETAIL_LENGTH_MAX]


def _diagnose_response(summary: str, status: str, code: str, secrets: Sequence[str]) -> StoreError:
    message = html.unescape(_find(_MESSAGE, summary))
    cause = next(
        (cause for cause, codes in _CODES.items() if code in codes),
        _STATUSES.get(status[:3], StoreErrorCause.FAILED),
    )
    if _LOCK_MESSAGE.search(summary):
        cause = StoreErrorCause.LOCKED
    if code == "AuthorizationHeaderMalformed":
        cause = StoreErrorCause.WRONG_REGION if "region" in summary else StoreErrorCause.CREDENTIALS
    # The response to HEAD has no code. Any other 404 without one may come from a load balancer.
    if cause is StoreErrorCause.MISSING_OBJECT or (
        status[:3] == "404" and "performing HEAD" in summary
    ):
        return MissingObjectError()
    if not code and cause is StoreErrorCause.FAILED:
        hint = "; it expects https" if "to an HTTPS server" in summary else ""
        return StoreError(
            StoreErrorCause.UNREACHABLE, f"the endpoint responded with {status}{hint}"
        )
    detail = ": ".join(filter(None, (code or status, redacted(message, secrets).rstrip("."))))
    return StoreError(cause, f"{_SUMMARIES[cause]} ({detail})")


def _diagnose_connection(summary: str, debug: str) -> StoreError:
    server = _find(r"https?://(?:[^/\s]*@)?([^/?\s]+)", summary) or "the server"
    problem = _find(r"InvalidCertificate\(\s*(\w+)", debug)
    if problem:
        return StoreError(
            StoreErrorCause.UNTRUSTED, f"the certificate of {server} is invalid ({problem})"
        )
    if "InvalidContentType" in debug:
        reason = "it does not use TLS, so its endpoint must begin with http://"
    elif "dns error" in debug:
        reason = "its name cannot be resolved"
    elif "TimedOut" in debug:
        reason = "the connection timed out"
    else:
        reason = _find(r'Os \{[^}]*message: "([^"]+)"', debug) or "the connection was closed"
    return StoreError(StoreErrorCause.UNREACHABLE, f"{server} is unreachable: {reason}")


def _find(pattern: str, text: str) -> str:
    found = re.search(pattern, text)
    return found[1] if found else ""
