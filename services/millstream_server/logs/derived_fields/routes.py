"""A *route* is the path of a request with a wildcard for each id.

The URL ``https://shop/v2/customers/17/orders?page=2`` and the message
``GET /v2/customers/4711/orders took 5 ms`` both have the route ``/v2/customers/<*>/orders``.

Nearly every line may have another path, so the functions generalize many paths in one step.
"""

import re
from collections.abc import Iterable
from functools import cache

from millstream_server.logs.fields.parsing.keys import MESSAGE
from millstream_server.logs.formats.text import without_surrogates

PATH = "path"
#: The first of these fields that has a path gives the route.
ROUTE_SOURCES = (
    PATH,
    MESSAGE,
    # OpenTelemetry and ECS
    *("url.path", "http.target", "http.path", "url.full", "http.url", "url.original"),
    # nginx, Traefik, ASP.NET Core, Kubernetes, pino, Caddy and Google Cloud
    *("request_uri", "request_path", "RequestPath", "requestURI", "req.url", "req.path"),
    *("request.uri", "request.url", "request.path", "httpRequest.requestUrl"),
    *("uri", "url", "request", "http.route", "route", "@route"),
)

_METHOD = "(?:GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS)"
_ORIGIN = r"(?:https?|wss?)://[^\s/?#\"]{1,300}+"
# The only group has the path without its first slash.
_TARGET = rf"(?:{_ORIGIN}/?|/)([^\s?#;\"]{{0,1000}})"
# Some collectors put the name of the log file into ``path``.
_IN_VALUE = rf"(?!/var/log/)(?:{_METHOD} )?{_TARGET}"
# Punctuation after the path belongs to the sentence.
_IN_MESSAGE = rf"{_METHOD}\"? {{1,8}}[\"']?{_TARGET}(?<![.,:')\]])"

_ASSET_HASH = (
    r"(?:[0-9a-f]{8,64}|(?=[\w-]{0,7}[0-9]|(?:[a-z_-]{0,6}[A-Z]){3})[\w-]{8})"
    r"(?=(?:\.[a-z]{1,8})?\.(?:m?js|css|map|woff2?|ttf|svg|png|jpe?g|gif|webp|wasm)$)"
)
_END = r"(?![^/\n])"
# A file extension or a custom method stays, as in 17.json and 17:cancel.
_SUFFIX = r"(?:\.[a-z]{1,4}[0-9]?|:[A-Za-z]+)"
_NOT_ID = (
    r"(?i:v[0-9]{1,2}(?:[._][0-9]{1,2})*(?:[a-z]+[0-9]{1,2})?"
    r"|sha-?(?:1|256|384|512)|utf-?(?:8|16)|x509|x86(?:_64)?|x64|h26[45])"
)
# A segment is an id if one of these begins at the start of one of its words.
_ID_WORDS = (
    r"[A-Za-z]*+[0-9]{3}",  # user123
    r"(?:[0-9]++|[A-UW-Za-uw-z][0-9]{2})(?![A-Za-z0-9])",  # 17, 1.5, order-17, c17
    r"(?=[A-Fa-f]*+[0-9])[0-9A-Fa-f]{6,}+(?![A-Za-z])",  # a short hash
    r"(?:[A-Fa-f]{16}|[A-Fa-f]{8}-[A-Fa-f]{4}-)",  # a long hash or a UUID
    r"(?=[A-Za-z0-9]{8})[A-Za-z]*+[0-9]++[A-Za-z]++[0-9]",  # a ULID or a random token
    r"(?=[A-Za-z]*+[0-9])(?:[a-z0-9]*+[A-Z]){5}",  # a random token with one number
)
_ID_SEGMENT = (
    rf"/(?![a-z]{{0,15}}+{_END})"  # Most segments are plain words.
    rf"(?:[^/\n]+?(?:@|%40)[\w-]++\.[^/\n]++"  # an e-mail address
    rf"|(?!{_NOT_ID}{_SUFFIX}?{_END})"
    rf"(?=(?:[A-Za-z0-9%]*+[^/\n])*?(?:{'|'.join(_ID_WORDS)}))"
    rf"[^/\n]+?(?={_SUFFIX}?{_END}))"
)


def routes_in(source: str, texts: Iterable[str]) -> list[str | None]:
    """Return the route in each value of one of ``ROUTE_SOURCES``."""
    find = _compiled(_IN_MESSAGE).search if source == MESSAGE else _compiled(_IN_VALUE).match
    paths = [found[1] if "/" in text and (found := find(text)) else None for text in texts]
    distinct = [path for path in dict.fromkeys(paths) if path is not None]
    if not distinct:
        return paths
    joined = without_surrogates("/" + "\n/".join(distinct))
    routes = dict(zip(distinct, _generalized(joined).split("\n"), strict=True))
    return list(map(routes.get, paths))


def _generalized(paths: str) -> str:
    """Replace the ids in a text that has one path on each line."""
    if "." in paths:
        for sign in ".-":
            paths = _compiled(re.escape(sign) + _ASSET_HASH).sub(f"{sign}<*>", paths)
    return _compiled(_ID_SEGMENT).sub("/<*>", paths)


@cache
def _compiled(pattern: str) -> re.Pattern[str]:
    return re.compile(pattern, re.ASCII | re.MULTILINE)
