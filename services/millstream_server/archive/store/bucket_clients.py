"""Sends a bucket's requests with the workarounds that it needs, and with current credentials."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import timedelta

from obstore.exceptions import BaseError
from obstore.store import AzureStore, GCSStore, S3Store

from millstream_server.archive.store.bucket_options import secrets_in, with_renewed_keys
from millstream_server.archive.store.diagnosis import diagnose, redacted, response_in
from millstream_server.archive.store.errors import MissingObjectError, StoreError, StoreErrorCause
from millstream_server.archive.store.interface import SLOWEST_BYTES_PER_S
from millstream_server.archive.store.location import StoreLocation
from millstream_server.archive.store.signed_requests import MultipartUploads
from millstream_server.archive.store.threads import StoreThreads
from millstream_server.archive.store.version_listing import VersionListing
from millstream_server.archive.store.workarounds import (
    RequestKind,
    Workaround,
    config_with,
    next_workaround,
)

ObstoreClient = S3Store | GCSStore | AzureStore
# An upload of up to this size is one request.
SINGLE_REQUEST_BYTES_MAX = 16 * 1024 * 1024
# The largest object that S3 accepts in one request.
_WHOLE_UPLOAD_BYTES_MAX = 5 * 1024**3
_CLIENT_TYPES: dict[str, Callable[..., ObstoreClient]] = {
    "s3": S3Store,
    "gs": GCSStore,
    "az": AzureStore,
}
_CLIENT_ERRORS = (BaseError, OSError, ValueError)
# The statuses for expired keys. The response to HEAD has no code that would tell more.
_UNAUTHORIZED_STATUSES = (400, 401, 403)


class BucketClients:
    """Has one obstore client for each set of workarounds, because a client cannot be changed."""

    def __init__(
        self,
        location: StoreLocation,
        config: Mapping[str, str],
        environment: Mapping[str, str],
        timeout_ms: int,
    ) -> None:
        """Raises StoreError."""
        self._location = location
        self._config = config
        self._environment = environment
        self._timeout = timedelta(milliseconds=timeout_ms)
        self._secrets: Sequence[str] = secrets_in({**environment, **config})
        self._thread = StoreThreads("archive-credentials", 1)
        self._workarounds: frozenset[Workaround] = frozenset()
        self._clients = {self._workarounds: self._create(self._workarounds)}

    def close(self) -> None:
        """Release the thread."""
        self._thread.close()

    def multipart_uploads(self) -> MultipartUploads | None:
        """Return None unless this is an S3 bucket with access keys."""
        return MultipartUploads(self._location, self._config) if self._can_sign else None

    def version_listing(self) -> VersionListing | None:
        """Return None unless this is an S3 bucket with access keys."""
        return VersionListing(self._location, self._config) if self._can_sign else None

    @property
    def _can_sign(self) -> bool:
        return self._location.scheme == "s3" and "access_key_id" in self._config

    async def send[T](
        self,
        request: RequestKind,
        attempt: Callable[[ObstoreClient, frozenset[Workaround]], Awaitable[T]],
    ) -> T:
        """Call ``attempt`` until it succeeds, or neither new keys nor a workaround can help. Raises
        StoreError."""
        workarounds = self._workarounds
        while True:
            config = self._config
            if workarounds not in self._clients:
                self._clients[workarounds] = self._create(workarounds)
            try:
                result = await attempt(self._clients[workarounds], workarounds)
            except _CLIENT_ERRORS as error:
                failure = self._diagnose(request, error)
                response = response_in(str(error))
            else:
                self._workarounds |= workarounds
                return result
            if self._location.scheme != "s3":
                raise failure
            if response.status in _UNAUTHORIZED_STATUSES:
                await self._renew_keys()
                if self._config != config:
                    continue
            workaround = next_workaround(request, response, workarounds)
            if workaround is None:
                raise failure
            workarounds |= {workaround}

    def _diagnose(self, request: RequestKind, error: Exception) -> StoreError:
        failure = diagnose(str(error), self._secrets)
        # Azure reports a missing key inside the response to a batch, in a format of its own.
        is_missing = (
            isinstance(error, FileNotFoundError) and failure.cause is StoreErrorCause.FAILED
        )
        return MissingObjectError() if request is RequestKind.DELETE and is_missing else failure

    async def _renew_keys(self) -> None:
        """Read AWS's shared files again, because an agent may have replaced temporary keys."""
        config = await self._thread.run(lambda: with_renewed_keys(self._config, self._environment))
        if config != self._config:
            # A request that is still in flight has the previous keys.
            self._secrets = secrets_in({**self._environment, **self._config}) + secrets_in(config)
            self._config = config
            self._clients = {}

    def _create(self, workarounds: frozenset[Workaround]) -> ObstoreClient:
        location = self._location
        is_whole = Workaround.WHOLE_UPLOADS in workarounds
        bytes_max = _WHOLE_UPLOAD_BYTES_MAX if is_whole else SINGLE_REQUEST_BYTES_MAX
        try:
            return _CLIENT_TYPES[location.scheme](
                location.bucket,
                prefix=location.path or None,
                config=config_with(self._config, workarounds),
                client_options={
                    "allow_http": self._config.get("endpoint", "").startswith("http://"),
                    "connect_timeout": self._timeout / 4,
                    "timeout": self._timeout + timedelta(seconds=bytes_max / SLOWEST_BYTES_PER_S),
                },
                # The retries end before the deadline, so that the error names the cause.
                retry_config={"max_retries": 2, "retry_timeout": self._timeout / 4},
            )
        except _CLIENT_ERRORS as error:
            raise StoreError(
                StoreErrorCause.MISCONFIGURED, redacted(str(error), self._secrets)
            ) from None
