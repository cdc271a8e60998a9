"""Turns the options of ``millstream schema import`` into the address and login of its source."""

import base64
import ssl
from functools import cache
from pathlib import Path
from urllib.parse import unquote, urlsplit

from millstream.shared.text_files import decode_text
from millstream_server.cli.commands.schemas.source_registry import SourceRegistry
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.runtime.network.http_client import tls_context


def source_at(
    url: str,
    *,
    credentials_file: str,
    token_file: str,
    ca_file: str,
    certificate_file: str,
    timeout_s: float,
) -> SourceRegistry:
    """Raises UsageError, which never quotes a secret, or OSError."""
    address, login = _split(url)
    if sum(map(bool, (login, credentials_file, token_file))) > 1:
        raise UsageError(
            "use only one of --source-credentials-file, --source-token-file and a login in the URL"
        )
    if (ca_file or certificate_file) and not address.startswith("https:"):
        raise UsageError("--source-ca-file and --source-certificate-file need an https URL")
    headers = {}
    if credentials_file:
        login = _secret(credentials_file)
        if ":" not in login:
            raise UsageError(f"{credentials_file} must hold USER:PASSWORD")
    if login:
        headers["Authorization"] = f"Basic {base64.b64encode(login.encode()).decode()}"
    if token_file:
        headers["Authorization"] = f"Bearer {_secret(token_file)}"
    tls = cache(lambda: _context(ca_file, certificate_file))
    if address.startswith("https:"):
        tls()  # Reports an unusable file before the first request.
    return SourceRegistry(address, headers, tls, timeout_s)


def _split(url: str) -> tuple[str, str]:
    """Return the URL without its login, and the login as ``USER:PASSWORD``."""
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in ("http", "https") and parts.hostname and parts.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or parts.query or parts.fragment or "@" in parts.path:
        raise UsageError("the registry's URL must have the form https://registry.example.com:8081")
    login = f"{unquote(parts.username)}:{unquote(parts.password or '')}" if parts.username else ""
    return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{parts.path.rstrip('/')}", login


def _secret(path: str) -> str:
    try:
        secret = decode_text(Path(path).read_bytes()).strip()
    except ValueError as error:
        raise UsageError(f"cannot read {path}: {error}") from None
    if not secret or not secret.isprintable():
        raise UsageError(f"{path} must hold one line")
    return secret


def _context(ca_file: str, certificate_file: str) -> ssl.SSLContext:
    path = ca_file
    try:
        context = tls_context(ca_file)
        if path := certificate_file:
            context.load_cert_chain(certificate_file)
    except OSError as error:
        reason = "it lacks a PEM block" if isinstance(error, ssl.SSLError) else error.strerror
        raise UsageError(f"cannot use {path}: {reason}") from None
    return context
