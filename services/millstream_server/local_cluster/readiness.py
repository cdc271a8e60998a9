"""Checks whether a node is ready, through its plain HTTP admin port.

This uses ``http.client``, because importing httpx would add 0.18 s of CPU time to the 0.23 s in
which ``millstream up`` imports everything else.
"""

import http.client
import re

_TIMEOUT_S = 2.0
_VERSION = re.compile(rb"^millstream_metadata_version (\d+)", re.MULTILINE)


def is_ready(host: str, admin_port: int) -> bool:
    """True if ``/readyz`` returns 200; False for any other response or none."""
    return _get(host, admin_port, "/readyz") is not None


def metadata_version(host: str, admin_port: int) -> int:
    """Return the metadata version in the metrics of a metadata node, or 0 if it reports none."""
    match = _VERSION.search(_get(host, admin_port, "/metrics") or b"")
    return int(match[1]) if match else 0


def _get(host: str, admin_port: int, path: str) -> bytes | None:
    connection = http.client.HTTPConnection(host, admin_port, timeout=_TIMEOUT_S)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.read() if response.status == http.client.OK else None
    except OSError, http.client.HTTPException:
        return None
    finally:
        connection.close()
