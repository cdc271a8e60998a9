"""Decides how to change a request that an S3 server has rejected, without I/O.

No request tells a client what a server needs or lacks. A store therefore sends the usual request
first, tries a workaround if the response suggests one, and keeps that workaround once it has
succeeded. Millstream never uses conditional writes, copies or tags, so they need none.

For example, a server responds to a batch of deletions with 501 Not Implemented. The store then
deletes the objects one by one, and does so from the start for all later batches.
"""

import re
from collections.abc import Mapping, Set
from enum import Enum, auto

from millstream_server.archive.store.diagnosis import ServerRejection

_MISSING_CHECKSUM_CODES = ("InvalidRequest", "MissingContentMD5")
_CHECKSUM_MESSAGE = re.compile(r"(?i)content-md5|x-amz-checksum")
_UNSUPPORTED_STATUSES = (405, 501)
_UNSUPPORTED_CODES = ("NotImplemented", "MethodNotAllowed", "NotSupported", "UnsupportedOperation")
# A gateway that does not know a request may also take it for a malformed or forbidden one, or for
# one about a missing object.
_UNKNOWN_REQUEST_STATUSES = (400, 403, 404)


class RequestKind(Enum):
    """The kinds of requests that servers differ in."""

    READ = auto()
    PUT = auto()
    MULTIPART_UPLOAD = auto()
    DELETE = auto()


class Workaround(Enum):
    """A departure from the usual requests."""

    # Amazon S3 rejects uploads without a checksum header if the bucket has Object Lock. Many other
    # servers reject that header, so it is not the default.
    CHECKSUMS = auto()
    # Google's S3 interface and Alibaba OSS, among others, lack DeleteObjects.
    SINGLE_DELETES = auto()
    # Some gateways lack multipart uploads, so a large object is sent from memory in one request.
    WHOLE_UPLOADS = auto()


def next_workaround(
    request: RequestKind, response: ServerRejection, in_use: Set[Workaround]
) -> Workaround | None:
    """Return the workaround to add for another attempt, or None if none can help."""
    is_upload = request in (RequestKind.PUT, RequestKind.MULTIPART_UPLOAD)
    lacks_checksum = response.status == 400 and (
        response.code in _MISSING_CHECKSUM_CODES or _CHECKSUM_MESSAGE.search(response.message)
    )
    is_unsupported = response.status in _UNSUPPORTED_STATUSES or response.code in _UNSUPPORTED_CODES
    may_be_unknown = is_unsupported or response.status in _UNKNOWN_REQUEST_STATUSES
    helps = {
        Workaround.CHECKSUMS: is_upload and lacks_checksum,
        Workaround.SINGLE_DELETES: request is RequestKind.DELETE and may_be_unknown,
        Workaround.WHOLE_UPLOADS: request is RequestKind.MULTIPART_UPLOAD and is_unsupported,
    }
    untried = (workaround for workaround in Workaround if workaround not in in_use)
    return next((workaround for workaround in untried if helps[workaround]), None)


def config_with(config: Mapping[str, str], workarounds: Set[Workaround]) -> dict[str, str]:
    """Return obstore's configuration for some workarounds."""
    changed = dict(config)
    if Workaround.CHECKSUMS in workarounds:
        changed["checksum_algorithm"] = "SHA256"
    if Workaround.SINGLE_DELETES in workarounds:
        changed["disable_bulk_delete"] = "true"
    return changed
