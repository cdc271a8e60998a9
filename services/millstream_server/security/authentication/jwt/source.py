"""Reads the JWKS from its file or URL."""

from http import HTTPStatus

from millstream_server.runtime.network import http_client
from millstream_server.security.config import JwtConfig

BYTES_MAX = 1024 * 1024


def read_jwks(config: JwtConfig, timeout_s: float) -> bytes:
    """Return the content of the JWKS. Blocks, and raises OSError or ValueError."""
    if config.jwks_file:
        with open(config.jwks_file, "rb") as file:
            content = file.read(BYTES_MAX + 1)
    else:
        content = _download(config, timeout_s)
    if len(content) > BYTES_MAX:
        raise ValueError(f"the content has more than {BYTES_MAX} bytes")
    return content


def _download(config: JwtConfig, timeout_s: float) -> bytes:
    response = http_client.request(
        "GET",
        config.jwks_url,
        {"Accept": "application/jwk-set+json, application/json"},
        tls=lambda: http_client.tls_context(config.jwks_ca_file),
        timeout_s=timeout_s,
        read_bytes=BYTES_MAX + 1,
        # Setting a proxy for notifications must not break the logins of an internal provider.
        use_proxy=False,
    )
    if response.status != HTTPStatus.OK:
        hint = ", and redirects are not followed" if "Location" in response.headers else ""
        raise ValueError(f"the HTTP status is {response.status}{hint}")
    return response.body
