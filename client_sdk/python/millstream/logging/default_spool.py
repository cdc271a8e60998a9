"""Chooses the spool of a handler that names none, in the user's private state folder."""

import hashlib
import json
import os
from pathlib import Path

from millstream._client.config import ClientConfig
from millstream.shared.state_folder import STATE_VARIABLE, state_folder

# The folder's name appears on stderr, so guessing a token from it must be slow.
_HASH_ROUNDS = 10_000


class NoDefaultSpoolError(Exception):
    """The handler can have no default spool. The message gives the reason."""


def default_spool(topic: str, client: ClientConfig) -> Path:
    """Return the directory for a topic and the client's identity, without creating it.

    Each folder in it names its cluster. A password or the content of a token file may change
    between two runs, so these are not part of the identity.
    """
    if client.token_callback is not None:
        raise NoDefaultSpoolError("another process's token_callback may log in as another user")
    files = client.token_file, client.ssl_certificate_location, client.ssl_ca_location
    paths = [path and os.path.abspath(path) for path in files]
    public = json.dumps([topic, client.uses_tls, client.username, *paths])
    token = client.password if client.username == "token" else client.token
    name = hashlib.pbkdf2_hmac("sha256", token.encode(), public.encode(), _HASH_ROUNDS, 16).hex()
    return _absolute_state_folder() / "logging" / name


def _absolute_state_folder() -> Path:
    """Ignore a relative variable, because an application may change its working directory."""
    if os.path.isabs(os.environ.get(STATE_VARIABLE, "")):
        return state_folder(os.environ)
    home = os.path.expanduser("~")
    if not (os.path.isabs(home) and os.path.isdir(home)):
        raise NoDefaultSpoolError("the user has no home folder")
    return state_folder({})
