"""Keeps error messages short, even if a caller sent megabytes instead of a name.

A status is sent in HTTP/2 headers twice: as text, where one byte may take three, and in the
details. Many clients accept 8 KiB of headers in total; if there are more, they drop the headers and
the call's status with them.
"""

MESSAGE_BYTES_MAX = 512
DETAIL_BYTES_MAX = 256


def shortened(text: str, bytes_max: int = MESSAGE_BYTES_MAX) -> str:
    """Return the text, with its middle left out if it is too long. The middle of a message is
    usually the value that the caller sent."""
    if len(text) * 4 <= bytes_max:
        return text
    data = text.encode(errors="replace")
    if len(data) <= bytes_max:
        return text
    left_out = f"[… {len(data)} bytes …]"
    side = (bytes_max - len(left_out.encode())) // 2
    begin, end = data[:side].decode(errors="ignore"), data[-side:].decode(errors="ignore")
    return begin + left_out + end
