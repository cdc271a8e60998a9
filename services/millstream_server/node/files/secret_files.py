"""Reads the secrets that a node's settings name. Settings hold only paths, so that no listing of
the configuration can reveal a secret."""

import hmac
import secrets

from millstream.shared.text_files import decode_text
from millstream_server.node.config import NodeConfig
from millstream_server.node.files.data_folder import DataFolderError
from millstream_server.runtime.network.node_secret import NodeSecret
from millstream_server.security.authentication.tokens import hash_of

_LENGTH_MIN = 32


def node_secret(config: NodeConfig) -> NodeSecret | None:
    """Return the secret of a plaintext cluster. A node that runs alone needs no file, because only
    its own roles call each other. Raises DataFolderError."""
    if config.has_tls:
        return None
    if config.cluster_secret_file:
        return NodeSecret(_read("cluster.secret.file", config.cluster_secret_file))
    return NodeSecret(secrets.token_hex()) if config.authenticates else None


def admin_token_hash(config: NodeConfig) -> bytes:
    """Return the hash of the admin token; empty if there is none. Raises DataFolderError."""
    path = config.admin_token_file
    return hash_of(_read("admin.token.file", path)) if path else b""


def decoy_key(config: NodeConfig) -> bytes:
    """Return the key for the decoy credentials of unknown users. A real user's salt is the same on
    every node and after a restart, so the key comes from the most widely shared and most durable
    secret that the node has. Raises DataFolderError."""
    key_files = [
        listener.tls_key_file
        for listener in config.all_listeners
        if listener.has_tls and listener.ports
    ]
    if config.cluster_secret_file:
        secret = _read("cluster.secret.file", config.cluster_secret_file).encode()
    elif key_files:
        secret = _content("tls.key.file", key_files[0]).strip()
    else:
        secret = secrets.token_bytes()
    return hmac.digest(secret, b"millstream decoy credentials", "sha256")


def _content(key: str, path: str) -> bytes:
    try:
        with open(path, "rb") as file:
            return file.read()
    except OSError as error:
        raise DataFolderError(f"cannot read {key} {path}: {error.strerror}") from None


def _read(key: str, path: str) -> str:
    content = _content(key, path)
    try:
        secret = decode_text(content).strip()
    except ValueError as error:
        raise DataFolderError(f"cannot read {key} {path}: {error}") from None
    if (
        len(secret) < _LENGTH_MIN
        or not (secret.isascii() and secret.isprintable())
        or " " in secret
    ):
        raise DataFolderError(
            f"{key} {path} must contain at least {_LENGTH_MIN} ASCII characters without spaces: "
            "create it with 'openssl rand -hex 32'"
        )
    return secret
