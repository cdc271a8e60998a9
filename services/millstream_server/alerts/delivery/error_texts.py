"""Extracts a receiver's explanation of a rejected test notification. No I/O.

A receiver may echo the URL and the headers, which are secrets even from administrators. It may
shorten or percent-encode them, so every word that has a piece of one is hidden.
"""

import re
from base64 import b64encode
from urllib.parse import unquote, urlsplit

import msgspec

from millstream.shared.wording import shortened
from millstream_server.alerts.delivery.payloads.notification import Destination
from millstream_server.runtime.text.control_characters import UNSAFE

#: The statuses whose body is read, and the limit on that read.
STATUSES = range(400, 500)
BODY_BYTES_MAX = 16 * 1024
_LENGTH_MAX = 200
# The names that services give to their error field, in the order of preference.
_FIELDS = ("error_description", "error", "errors", "description", "message", "detail")
_PIECE_LENGTH = 4
_TOKEN = re.compile(r"[^\W_]+")
_HIDDEN = "[hidden]"


def error_text(body: bytes, destination: Destination) -> str:
    """Return the error field of a JSON object as one short line without secrets, or nothing."""
    try:
        document = msgspec.json.decode(body, type=dict[str, object])
        text = _error_in(document)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return ""
    secret = {piece for each in _secrets(destination) for piece in _pieces(each)}
    words = filter(None, (UNSAFE.sub("", word) for word in text.split()))
    shown = [word if secret.isdisjoint(_pieces(word)) else _HIDDEN for word in words]
    if set(shown) == {_HIDDEN}:  # The hint for the status says more.
        return ""
    return shortened(" ".join(shown), _LENGTH_MAX)


def _error_in(value: object) -> str:
    """The error field may be an object with a message, or a list of errors."""
    if isinstance(value, dict):
        value = [value.get(name) for name in _FIELDS]
    if isinstance(value, list):
        return next(filter(None, map(_error_in, value)), "")
    return value if isinstance(value, str) else ""


def _secrets(destination: Destination) -> list[str]:
    secrets = [destination.url, *destination.headers, *destination.headers.values()]
    url = urlsplit(destination.url)
    if url.username or url.password:  # These are sent as Basic authentication.
        login = unquote(f"{url.username}:{url.password or ''}")
        secrets.append(b64encode(login.encode()).decode())
    return secrets


def _pieces(text: str) -> set[str]:
    """Return every run of a few characters, and the tokens, which may be shorter than that."""
    pieces: set[str] = set()
    for form in {text.casefold(), unquote(text).casefold()}:
        starts = range(max(1, len(form) - _PIECE_LENGTH + 1))
        pieces.update(
            (form[start : start + _PIECE_LENGTH] for start in starts), _TOKEN.findall(form)
        )
    return pieces
