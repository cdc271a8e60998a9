"""Sends the S3 requests that obstore lacks, with AWS Signature Version 4. The methods block."""

import hashlib
import hmac
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from functools import cache
from urllib.parse import quote, urlsplit
from xml.etree import ElementTree

from millstream_server.archive.store.location import StoreLocation
from millstream_server.runtime.network.http_client import request, tls_context

_TIMEOUT_S = 10
# Far more than a page of a listing, which has 1,000 entries.
_RESPONSE_BYTES_MAX = 64 * 2**20
_ALGORITHM = "AWS4-HMAC-SHA256"


class StatusError(OSError):
    """The server rejected or redirected a request. A signed request must not follow a redirect."""

    def __init__(self, status: int) -> None:
        super().__init__(f"the server responded with the HTTP status {status}")
        self.status = status


class SignedRequests:
    """``config`` must have access keys. The methods raise OSError and ParseError."""

    def __init__(self, location: StoreLocation, config: Mapping[str, str]) -> None:
        self._config = config
        self._tls = cache(tls_context)
        self._prefix = f"{location.path}/" if location.path else ""
        endpoint = config.get("endpoint", f"https://s3.{config['region']}.amazonaws.com")
        self._bucket_url = f"{endpoint}/{location.bucket}"

    def send(self, method: str, path: str, query: Mapping[str, str]) -> bytes:
        """Send a request without a body, about the bucket or about a path in it."""
        url = f"{self._bucket_url}/{quote(path)}" if path else self._bucket_url
        encoded = "&".join(f"{name}={quote(query[name], safe='')}" for name in sorted(query))
        headers = self._signed_headers(method, url, encoded)
        response = request(
            method,
            f"{url}?{encoded}",
            headers,
            tls=self._tls,
            timeout_s=_TIMEOUT_S,
            read_bytes=_RESPONSE_BYTES_MAX,
        )
        if response.status >= 300:
            raise StatusError(response.status)
        return response.body

    def _signed_headers(self, method: str, url: str, query: str) -> dict[str, str]:
        config = self._config
        parts = urlsplit(url)
        time = datetime.now(UTC).strftime("%Y%m%dT%H%M%SZ")
        body_hash = hashlib.sha256().hexdigest()
        # In alphabetical order.
        headers = {"host": parts.netloc, "x-amz-content-sha256": body_hash, "x-amz-date": time}
        if "session_token" in config:
            headers["x-amz-security-token"] = config["session_token"]
        names = ";".join(headers)
        lines = "".join(f"{name}:{value}\n" for name, value in headers.items())
        canonical = "\n".join((method, parts.path, query, lines, names, body_hash))
        scope = f"{time[:8]}/{config['region']}/s3/aws4_request"
        text = "\n".join((_ALGORITHM, time, scope, hashlib.sha256(canonical.encode()).hexdigest()))
        signature = f"AWS4{config['secret_access_key']}".encode()
        for part in (*scope.split("/"), text):
            signature = hmac.digest(signature, part.encode(), "sha256")
        headers["authorization"] = (
            f"{_ALGORITHM} Credential={config['access_key_id']}/{scope}, "
            f"SignedHeaders={names}, Signature={signature.hex()}"
        )
        return headers


class MultipartUploads(SignedRequests):
    """The uploads that a killed process has left in a bucket. The server keeps their parts, which
    no listing of objects shows."""

    def abort(self, is_abandoned: Callable[[str], bool]) -> None:
        """Abort the uploads below the store's prefix whose key is abandoned."""
        for path, upload_id in list(self._listing()):
            if path.startswith(self._prefix) and is_abandoned(path.removeprefix(self._prefix)):
                try:
                    self.send("DELETE", path, {"uploadId": upload_id})
                except StatusError as error:
                    if error.status != 404:  # Otherwise another process has aborted it.
                        raise

    def _listing(self) -> Iterator[tuple[str, str]]:
        """Yield the paths and ids of the whole bucket's uploads, because MinIO ignores prefixes."""
        markers: dict[str, str] = {}
        while True:
            page = ElementTree.fromstring(self.send("GET", "", {"uploads": "", **markers}))
            for upload in page.iterfind("{*}Upload"):
                yield upload.findtext("{*}Key", ""), upload.findtext("{*}UploadId", "")
            following = {
                "key-marker": page.findtext("{*}NextKeyMarker", ""),
                "upload-id-marker": page.findtext("{*}NextUploadIdMarker", ""),
            }
            if page.findtext("{*}IsTruncated") != "true" or following == markers:
                return
            markers = following
