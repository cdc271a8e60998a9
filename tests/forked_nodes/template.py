"""The process that nodes are forked from. Its stdin is a socket, and it exits when that closes.

A request is a JSON object with two file descriptors: the node's log, and a pipe that receives the
node's process id and later its exit code. Each node has a parent of its own, which waits for it.
"""

import ctypes
import gc
import importlib
import json
import os
import signal
import socket
import sys

from millstream_server.cli.start import main
from millstream_server.runtime.system.imports import import_without

_PR_SET_PDEATHSIG = 1
_REQUEST_BYTES_MAX = 1 << 20
_MODULES = (
    "cli.main",
    "cli.commands.nodes.node",
    "node.run",
    "node.config.sources",
    "node.recovery_report",
    "node.broker_app",
    "node.coordinator_app",
    "metadata.app",
    "cluster.groups.group_front",
    "kafka.routes",
    "kafka.port.server",
)


def _fork():
    """Fork a child that is killed when this process exits."""
    parent = os.getpid()
    if pid := os.fork():
        return pid
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != parent:
        os._exit(1)
    return 0


def _become_node(request, log, status):
    """Fork again, and return in the child. The parent reports the child's exit code."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    if pid := _fork():
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        try:
            os.write(status, b"%d\n" % code)
        finally:
            os._exit(0)
    os.setsid()
    os.write(status, b"%d\n" % os.getpid())
    os.dup2(log, 1)
    os.dup2(log, 2)
    os.closerange(3, os.sysconf("SC_OPEN_MAX"))
    os.chdir(request["folder"])
    os.environ.clear()
    os.environ.update(request["environment"])
    sys.argv[1:] = request["arguments"]


def _serve():
    """Fork a node for each request. Returns only in a node."""
    requests = socket.socket(fileno=0)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while True:
        message, descriptors, _, _ = socket.recv_fds(requests, _REQUEST_BYTES_MAX, 2)
        if not message:
            os._exit(0)
        if not _fork():
            requests.detach()
            _become_node(json.loads(message), *descriptors)
            return
        for descriptor in descriptors:
            os.close(descriptor)


if __name__ == "__main__":
    import_without("structlog", "rich")
    for name in _MODULES:
        importlib.import_module(f"millstream_server.{name}")
    gc.freeze()
    _serve()
    sys.exit(main())
