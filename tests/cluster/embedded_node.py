"""Runs one real node with all three roles as a process that can be killed and restarted."""

import asyncio
import copy
import subprocess
import sys
import time
import uuid
import weakref
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from millstream_server.local_cluster import ReservedPorts
from millstream_server.local_cluster.process import NodeProcess
from millstream_server.local_cluster.readiness import is_ready
from millstream_server.node.config.sources import load_config
from millstream_server.node.files.data_folder import FILE_NAME as NODE_FILE
from millstream_server.node.formatting.format import format_folder, inspect_peers
from millstream_server.runtime.system.production import SystemFiles

_POLL_S = 0.01


class EmbeddedNode:
    """Runs ``millstream serve`` in a folder. The constructor formats the folder unless it already
    holds a node's data, but does not start the node."""

    def __init__(
        self, folder: Path, *, port: int = 0, program: Sequence[str] | None = None, **config: Any
    ) -> None:
        """``port`` is a gRPC port that the caller has reserved; by default, a free one. ``program``
        is the ``millstream`` command of another version."""
        self._program = program or (sys.executable, "-m", "millstream_server.cli")
        self._ports = ReservedPorts()
        free_port, self.admin_port, kafka_port = self._ports.take_all([0, 0, 0])
        port = port or free_port
        weakref.finalize(self, self._ports.close)
        self.folder = folder
        self.address = f"127.0.0.1:{port}"
        self.kafka_bootstrap = f"127.0.0.1:{kafka_port}"
        self.log_path = folder / "node.log"
        folder.mkdir(parents=True, exist_ok=True)
        keys: dict[str, Any] = {
            "data.dir": str(folder / "data"),
            "listeners": self.address,
            "kafka.listener": self.kafka_bootstrap,
            "admin.listener": f"127.0.0.1:{self.admin_port}",
            "auto.create.topics.enable": True,
            "log.format": "json",
            **{key.replace("_", "."): value for key, value in config.items()},
        }
        is_formatted = (folder / "data" / NODE_FILE).exists()
        if program and not is_formatted:
            subprocess.run(self._command("format", keys), stdout=subprocess.DEVNULL, check=True)
        elif not is_formatted:
            new_id, config = lambda: str(uuid.uuid4()), load_config(None, {}, keys).config
            asyncio.run(format_folder(config, SystemFiles(), new_id, inspect_peers))
        self._keys = keys
        self._process = self._prepare(keys)

    def _prepare(self, keys: dict[str, Any]) -> NodeProcess:
        return NodeProcess(self._command("serve", keys), self.log_path, outlive_parent=False)

    def _command(self, verb: str, keys: dict[str, Any]) -> list[str]:
        flags = [word for key, value in keys.items() for word in ("-X", f"{key}={value}")]
        return [*self._program, verb, *flags]

    def sibling(self) -> "EmbeddedNode":
        """Return a second node, not started yet, that uses the same folder but different ports."""
        other = copy.copy(self)
        port, other.admin_port, kafka_port = self._ports.take_all([0, 0, 0])
        other.address = f"127.0.0.1:{port}"
        other.kafka_bootstrap = f"127.0.0.1:{kafka_port}"
        other.log_path = self.folder / "sibling.log"
        ports = {
            "listeners": other.address,
            "kafka.listener": other.kafka_bootstrap,
            "admin.listener": f"127.0.0.1:{other.admin_port}",
        }
        other._process = other._prepare({**self._keys, **ports})
        return other

    @property
    def pid(self) -> int:
        """Process id while it runs. Raises RuntimeError otherwise."""
        pid = self._process.pid
        if pid is None:
            raise RuntimeError("the node is not running")
        return pid

    def start(self, timeout_s: float = 120.0) -> float:
        """Start the node, wait until it is ready, and return the seconds that this took.

        Raises RuntimeError with the end of the node's log if it exits or is not ready in time.
        """
        begin = time.monotonic()
        self._process.start()
        while not is_ready("127.0.0.1", self.admin_port):
            if not self._process.is_running or time.monotonic() - begin > timeout_s:
                tail = "\n".join(self._process.log_tail(20))
                raise RuntimeError(f"the node did not become ready:\n{tail}")
            time.sleep(_POLL_S)
        return time.monotonic() - begin

    def launch(self) -> None:
        """Start the node without waiting for it."""
        self._process.start()

    def is_ready(self) -> bool:
        """Return whether the node is ready. Raises RuntimeError if it has exited."""
        if not self._process.is_running:
            raise RuntimeError("\n".join(["the node has exited:", *self._process.log_tail(20)]))
        return is_ready("127.0.0.1", self.admin_port)

    def kill(self) -> None:
        """kill -9, and wait until it is gone."""
        self._process.kill()
        self._process.wait(10)

    def stop(self, timeout_s: float = 60.0) -> bool:
        """Shut down gracefully. Return False if the node did not exit in time and was killed."""
        self._process.terminate()
        if self._process.wait(timeout_s):
            return True
        self.kill()
        return False
