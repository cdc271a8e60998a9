"""Prepares text for programs that would find mentions, links and markup in it.

Chat services and mail readers share no way to escape text, and Alertmanager passes text to any of
them unchanged. So each character that could be active is replaced with one that looks similar.
"""

import re
from datetime import UTC, datetime

from millstream_server.alerts.delivery.payloads.notification import SAMPLES_MAX, Notification
from millstream_server.runtime.text.control_characters import visible

_LENGTH_MAX = 400
_YEAR_10000_MS = 253_402_300_800_000
_DOT = "\N{ONE DOT LEADER}"
_COLON = "\N{RATIO}"
_SIMILAR = dict(zip("<>@`*~_#&|$]\\", "‹›＠ˋ∗∼＿＃＆¦＄］＼", strict=True))
_SIMILAR |= {":": _COLON} | dict.fromkeys(".。．｡", _DOT)
_ACTIVE = re.compile(
    r"""
      [<>@`*~|]
    | (?<![a-z0-9])_ | _(?![a-z0-9])                 # emphasis, unlike in snake_case
    | \#(?=\S) | ^\#                                 # a channel or a heading
    | &(?=\#|\w+;)                                   # an HTML entity
    | \](?=\s*[(:])                                  # a Markdown link, or its definition
    | \$(?=.*\$) | \\(?=[(\[\\])                     # a formula, or a network share
    | (?<=\S)[.。．｡](?=[^\W\d_][^\x00-@\[-`{-~])    # a domain name
    | (?<=www)\.(?=\w)
    | (?<=\d)\.(?=\d+\.\d+\.\d)                      # an IP address
    | :(?=//) | (?<=[a-z]):(?=[\w/+%])               # a URL's scheme
    | (?<![\w"]):(?=[\w+-]+:)                        # an emoji
    """,
    re.VERBOSE | re.IGNORECASE,
)


def inert(text: str) -> str:
    """Return a short, single line without mentions, links or markup."""
    line = visible(" ".join(shortened(text, _LENGTH_MAX).split()))
    return _ACTIVE.sub(lambda found: _SIMILAR[found[0]], shortened(line, _LENGTH_MAX))


def inert_label(text: str) -> str:
    """Like ``inert``, but host names stay easy to type into a matcher: ``example[.]com``."""
    return re.sub(rf"{_COLON}(?=[\w/])", "[:]", re.sub(rf"{_DOT}(?=\w)", "[.]", inert(text)))


def shortened(text: str, length_max: int) -> str:
    """Remove the middle of a long text, because a traceback has its cause at the end. Also replace
    surrogates, which UTF-8 cannot encode."""
    if len(text) > length_max:
        tail = length_max // 3
        text = f"{text[: length_max - tail - 1]}…{text[-tail:]}"
    return text.encode(errors="replace").decode()


def details(notification: Notification) -> list[str]:
    """Return the count, group, pattern and samples as inert lines. None of them begins with log
    text, which could start a list."""
    lines = [] if notification.kind in ("error", "test") else [f"Lines: {notification.count:,}"]
    if notification.pattern:
        lines.append(f"Pattern: {notification.pattern}")
    elif group := notification.group:
        lines.append("Group: " + ", ".join(f"{name}={value}" for name, value in group.items()))
    lines += (f"Sample: {sample.text}" for sample in notification.samples[:SAMPLES_MAX])
    return [inert(line) for line in lines]


def iso_time(time_ms: int) -> str:
    """Return a time in the format of RFC 3339."""
    time_ms = min(max(time_ms, 0), _YEAR_10000_MS - 1)  # a record can have any timestamp
    time = datetime.fromtimestamp(time_ms // 1000, UTC)
    return f"{time:%Y-%m-%dT%H:%M:%S}.{time_ms % 1000:03}Z"
