"""Asks the template process for nodes, on behalf of ``NodeProcess``."""

import json
import os
import select
import signal
import socket
import subprocess
import sys
import threading
from pathlib import Path

_SERVE = [sys.executable, "-m", "millstream_server.cli", "serve"]


def _interpreter_settings(environment):
    return {name: value for name, value in environment.items() if name.startswith("PYTHON")}


class ForkedNode:
    """The part of ``subprocess.Popen`` that ``NodeProcess`` uses."""

    def __init__(self, status):
        self._status = status
        self._lock = threading.Lock()
        self._exit_code = None
        self.pid = int(status.readline())

    def poll(self):
        with self._lock:
            if self._exit_code is None and self._is_readable(0):
                # Without a line, the node's parent was killed, which kills the node too.
                self._exit_code = int(self._status.readline() or -signal.SIGKILL)
                self._status.close()
            return self._exit_code

    def wait(self):
        while (code := self.poll()) is None:
            with self._lock:
                if self._exit_code is None:
                    self._is_readable(100)
        return code

    def _is_readable(self, timeout_ms):
        poller = select.poll()
        poller.register(self._status, select.POLLIN)
        return bool(poller.poll(timeout_ms))


class Launcher:
    """Starts the template process when it is first needed."""

    def __init__(self):
        self._environment = dict(os.environ)
        self._lock = threading.Lock()
        self._template = self._requests = None

    def can_fork(self, command, environment):
        """True if the command runs a node, in an interpreter with the template's settings."""
        is_node = command[: len(_SERVE)] == _SERVE
        same = _interpreter_settings(environment) == _interpreter_settings(self._environment)
        return is_node and same

    def fork(self, command, environment, log):
        arguments = command[command.index("serve") :]
        request = {"arguments": arguments, "environment": environment, "folder": os.getcwd()}
        reading, writing = os.pipe()
        with self._lock:
            if self._template is None:
                self._start()
            socket.send_fds(self._requests, [json.dumps(request).encode()], [log.fileno(), writing])
        os.close(writing)
        return ForkedNode(os.fdopen(reading, "rb", buffering=0))

    def close(self):
        """Stop the template process, and with it all remaining nodes."""
        if self._template is not None:
            self._requests.shutdown(socket.SHUT_RDWR)
            self._requests.close()
            self._template.wait()

    def _start(self):
        self._requests, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs:
            self._template = subprocess.Popen(
                [sys.executable, "-m", "tests.forked_nodes.template"],
                stdin=theirs,
                cwd=Path(__file__).parents[2],
                env=self._environment,
                start_new_session=True,
            )
