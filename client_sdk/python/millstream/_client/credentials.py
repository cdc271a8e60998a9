"""TLS credentials of a client, whose files may be renewed while it runs.

Every new connection reads the files again, so a client that runs for months needs no restart.
Existing connections are not affected. If the new files are unusable, for example half written, the
last usable ones stay in use.
"""

import re
import ssl

from millstream._client.config import ClientConfig
from millstream._client.credential_sources import unreadable_file
from millstream._errors import InvalidConfigError
from millstream._loggers import get_logger
from millstream.transport.tls_context import new_context

_log = get_logger("millstream")
# The markers of PKCS #8 and of OpenSSL's traditional format.
_ENCRYPTED = re.compile(rb"BEGIN ENCRYPTED PRIVATE KEY|Proc-Type: 4,ENCRYPTED")


class Credentials:
    """Builds TLS contexts from the current files.

    It needs no lock, because its client opens one connection at a time.
    """

    def __init__(self, config: ClientConfig) -> None:
        self._config = config
        self._contents: tuple[bytes | None, ...] = ()
        self._context: ssl.SSLContext | None = None
        self._refusal = ""

    def context(self) -> ssl.SSLContext | None:
        """Return the TLS context for a new connection, or None for plaintext.

        Raises InvalidConfigError if the files are unusable and no earlier version was loaded.
        """
        config = self._config
        if not config.uses_tls:
            return None
        try:
            contents = (
                _read("ssl.ca.location", config.ssl_ca_location),
                _read("ssl.key.location", config.ssl_key_location),
                _read("ssl.certificate.location", config.ssl_certificate_location),
            )
            if self._context is None or contents != self._contents:
                self._context = _load(config)
                self._contents = contents
        except InvalidConfigError as error:
            if self._context is None:
                raise
            if error.message != self._refusal:
                self._refusal = error.message
                _log.warning(
                    "the new TLS files are unusable, so the client keeps using the old ones: %s",
                    error.message,
                )
            return self._context
        self._refusal = ""
        return self._context


def _read(setting: str, path: str) -> bytes | None:
    if not path:
        return None
    try:
        with open(path, "rb") as file:
            return file.read()
    except OSError as error:
        raise unreadable_file(setting, path, error) from None


def _load(config: ClientConfig) -> ssl.SSLContext:
    """Load the files. Raises InvalidConfigError for bad certificates or an unusable key."""
    context = new_context(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(["h2"])
    certificate, key = config.ssl_certificate_location, config.ssl_key_location
    try:
        if certificate:
            # An empty password keeps OpenSSL from prompting for one at the terminal.
            context.load_cert_chain(certificate, key, password=lambda: b"")
    except OSError, ValueError:
        if _ENCRYPTED.search(_read("ssl.key.location", key) or b""):
            raise InvalidConfigError(
                f"ssl.key.location {key} is encrypted, and keys with a passphrase are not "
                "supported: decrypt it with `openssl pkey -in KEY -out NEW_KEY`"
            ) from None
        raise InvalidConfigError(
            f"{certificate} and {key} are not a matching certificate and private key"
        ) from None
    try:
        if config.ssl_ca_location:
            context.load_verify_locations(config.ssl_ca_location)
        else:
            context.load_default_certs()
    except OSError:
        raise InvalidConfigError(
            f"ssl.ca.location {config.ssl_ca_location} contains no certificate"
        ) from None
    return context
