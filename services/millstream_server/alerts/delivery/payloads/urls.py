"""Checks and extends the URL of a destination. It is a secret, so no error quotes a part of it."""

import re
from urllib.parse import parse_qs, urlsplit

_URL_LENGTH_MAX = 2000


def check_url(url: str, scheme: str = "http") -> None:
    """Raise ValueError unless this is a valid URL with the scheme, or with its variant for TLS."""
    if len(url) > _URL_LENGTH_MAX:
        raise ValueError(f"the URL can have at most {_URL_LENGTH_MAX} characters")
    if not re.fullmatch("[!-~]+", url):
        raise ValueError("the URL must have only visible ASCII characters, and no spaces")
    if not url.lower().startswith((f"{scheme}://", f"{scheme}s://")):
        raise ValueError(f"the URL must begin with {scheme}:// or {scheme}s://")
    try:
        parts = urlsplit(url)
        is_valid = parts.port != 0 and re.fullmatch(r"([\w:%-]{1,63}(\.|$))+", parts.hostname or "")
    except ValueError:
        is_valid = False
    if not is_valid:
        raise ValueError("the URL needs a valid host, and a port from 1 to 65535 if it has one")


def has_parameter(url: str, name: str) -> bool:
    """Return True if the URL's query has a value for the name."""
    return name in parse_qs(urlsplit(url).query)


def with_parameter(url: str, name: str, value: str) -> str:
    """Add a parameter, unless the URL has it. The rest of the query keeps its encoding."""
    if has_parameter(url, name):
        return url
    parts = urlsplit(url)
    query = "&".join(filter(None, (parts.query, f"{name}={value}")))
    return parts._replace(query=query).geturl()
