"""The errors of object stores. Their messages never contain credentials."""

from enum import Enum


class StoreErrorCause(Enum):
    """Why a request failed. Each value is the action that the operator should take."""

    MISSING_OBJECT = "restore the object, and check that no lifecycle rule deletes objects"
    MISSING_BUCKET = "create the bucket, or correct the URL"
    MISSING_FOLDER = "mount or create the folder, or correct the URL"
    CREDENTIALS = (
        "set valid credentials in the environment; for S3, AWS_ACCESS_KEY_ID and "
        "AWS_SECRET_ACCESS_KEY"
    )
    DENIED = "grant the permissions to read, write, list and delete"
    WRONG_REGION = "set archive.region or AWS_REGION to the bucket's region"
    WRONG_CLOCK = "correct this machine's clock"
    UNREACHABLE = "check the endpoint, the network and the storage service"
    UNTRUSTED = "check the endpoint's certificate, or set SSL_CERT_FILE to the file of its CA"
    TIMEOUT = "check the network and the load of the storage service"
    BUSY = "try again later, and check the request limits and the load of the storage service"
    COLD = (
        "move the objects back to a storage class that needs no restore before reading, and "
        "correct the lifecycle rule that moved them"
    )
    LOCKED = "wait until the bucket's retention period for the object is over, or shorten it"
    READ_ONLY = "mount the folder with write access"
    FULL = "free up space there, or raise the quota"
    CORRUPT = "restore the object from a backup or from an earlier version"
    WRONG_ARCHIVE = (
        "mount the share, and set archive.url to the same archive on every broker; to move an "
        "archive, copy all of it; if it is lost for good, run "
        "`millstream topic resume-archiving TOPIC --archive-is-lost`"
    )
    MISCONFIGURED = "correct the settings or the environment variables"
    FAILED = "check the storage service"


#: The causes that no retry will change.
LOST = (StoreErrorCause.MISSING_OBJECT, StoreErrorCause.CORRUPT)


class StoreError(Exception):
    """A request failed. A failed write or deletion may still take effect, but never in part."""

    def __init__(self, cause: StoreErrorCause, message: str) -> None:
        super().__init__(message)
        self.cause = cause

    @property
    def action(self) -> str:
        """What the operator should do."""
        return self.cause.value

    def prefixed(self, prefix: str) -> "StoreError":
        """Return the same error with a prefix before its message."""
        if self.cause is StoreErrorCause.MISSING_OBJECT:
            return MissingObjectError(f"{prefix}: {self}")
        return StoreError(self.cause, f"{prefix}: {self}")


class MissingObjectError(StoreError):
    """The store responded that it has no object with this key."""

    def __init__(self, message: str = "the object does not exist") -> None:
        super().__init__(StoreErrorCause.MISSING_OBJECT, message)


class CorruptSourceError(Exception):
    """A local file has the wrong size or checksum, so its upload created no object."""
