"""Reads the files that hold one token, key or other secret."""

from millstream.shared.text.decoding import decode_text, with_line_feeds
from millstream.shared.text.reporting import check_literal_value


def secret_in(data: bytes, source: str) -> str:
    """Return the content of a file without the space around it, and warn about a probable mistake.
    Raises ValueError, which does not quote the content."""
    secret = with_line_feeds(decode_text(data, fallback="utf-8")).strip()
    check_literal_value(source, secret)
    return secret
