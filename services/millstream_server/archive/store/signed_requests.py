"""Sends the S3 requests that obstore lacks, with AWS Signature Version 4. The methods block."""

import hashlib
import hmac
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from urllib.error import HTTPError
from urllib.parse import quote, urlsplit
from urllib.request import HTTPRedirectHandler, Request, build_opener
from xml.etree import ElementTree

from millstream_server.archive.store.location import StoreLocation

_TIMEOUT_S = 10
_ALGORITHM = "AWS4-HMAC-SHA256"


class _NoRedirects(HTTPRedirectHandler):
    """A signed request must reach only its own server."""

    def redirect_request(self, *_: object, **__: object) -> None:
        return None


class SignedRequests:
    """``config`` must have access keys. The methods raise OSError, HTTPException and ParseError."""

    def __init__(self, location: StoreLocation, config: Mapping[str, str]) -> None:
        self._config = config
        self._prefix = f"{location.path}/" if location.path else ""
        endpoint = config.get("endpoint", f"https://s3.{config['region']}.amazonaws.com")
        self._bucket_url = f"{endpoint}/{location.bucket}"

    def send(self, method: str, path: str, query: Mapping[str, str]) -> bytes:
        """Send a request without a body, about the bucket or about a path in it."""
        url = f"{self._bucket_url}/{quote(path)}" if path else self._bucket_url
        encoded = "&".join(f"{name}={quote(query[name], safe='')}" for name in sorted(query))
        headers = self._signed_headers(method, url, encoded)
        request = Request(f"{url}?{encoded}", headers=headers, method=method)
        with build_opener(_NoRedirects).open(request, timeout=_TIMEOUT_S) as response:
            body: bytes = response.read()
        return body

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
                except HTTPError as error:
                    if error.code != 404:  # Otherwise another process has aborted it.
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
