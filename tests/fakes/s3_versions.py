"""The requests about versions that obstore lacks, for a bucket of the tests' own S3 server."""

import hmac
import http.client
from contextlib import closing
from datetime import UTC, datetime
from hashlib import sha256
from urllib.parse import quote, urlsplit
from xml.etree import ElementTree

from tests.fakes.s3_server import S3Bucket

_SIGNED_HEADERS = "host;x-amz-content-sha256;x-amz-date"


def enable_versioning(bucket: S3Bucket) -> None:
    body = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
    _request(bucket, "PUT", "", "versioning=", body)


def delete_noncurrent_versions(bucket: S3Bucket, *, part_of_key: str = "") -> None:
    listing = ElementTree.fromstring(_request(bucket, "GET", "", "versions="))
    for version in listing.findall("{*}Version"):
        is_selected = part_of_key in version.findtext("{*}Key")
        if is_selected and version.findtext("{*}IsLatest") == "false":
            query = f"versionId={version.findtext('{*}VersionId')}"
            _request(bucket, "DELETE", f"/{version.findtext('{*}Key')}", query)


def _request(bucket: S3Bucket, method: str, key: str, query: str, body: bytes = b"") -> bytes:
    """Send a request with AWS's Signature Version 4."""
    host = urlsplit(bucket.endpoint).netloc
    path = quote(f"/{bucket.name}{key}")
    time = datetime.now(UTC).strftime("%Y%m%dT%H%M%SZ")
    digest = sha256(body).hexdigest()
    headers = {"host": host, "x-amz-content-sha256": digest, "x-amz-date": time}
    lines = "".join(f"{name}:{value}\n" for name, value in headers.items())
    canonical = "\n".join([method, path, query, lines, _SIGNED_HEADERS, digest])
    scope = f"{time[:8]}/{bucket.region}/s3/aws4_request"
    text = f"AWS4-HMAC-SHA256\n{time}\n{scope}\n{sha256(canonical.encode()).hexdigest()}"
    signature = f"AWS4{bucket.secret_key}".encode()
    for part in (*scope.split("/"), text):
        signature = hmac.digest(signature, part.encode(), "sha256")
    headers["authorization"] = (
        f"AWS4-HMAC-SHA256 Credential={bucket.access_key}/{scope}, "
        f"SignedHeaders={_SIGNED_HEADERS}, Signature={signature.hex()}"
    )
    with closing(http.client.HTTPConnection(host, timeout=60)) as connection:
        connection.request(method, f"{path}?{query}", body, headers)
        response = connection.getresponse()
        content = response.read()
    assert response.status < 300, content
    return content
