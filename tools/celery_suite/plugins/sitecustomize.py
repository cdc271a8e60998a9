"""Lets Python's sockets connect only to the addresses in SERVERS.

Python imports a module of this name at its start, so the rule also covers the processes that the
tests start.
"""

import os
import sys

_SERVERS = set(os.environ["SERVERS"].split(","))
_HOSTS = {address.rpartition(":")[0] for address in _SERVERS}


def _reject_others(event, arguments):
    if event == "socket.connect":
        address = arguments[1]
        if not isinstance(address, tuple) or f"{address[0]}:{address[1]}" not in _SERVERS:
            raise PermissionError(f"{address} is not a server of this campaign")
    elif event in ("socket.getaddrinfo", "socket.gethostbyname") and arguments[0] not in _HOSTS:
        raise PermissionError(f"{arguments[0]} is not the host of this campaign")


sys.addaudithook(_reject_others)
