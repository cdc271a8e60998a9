"""The memory limit of a container, as files that cover the cgroup v2 mount inside the container.
No real cgroup is created or changed."""

import re
from contextlib import suppress
from pathlib import Path

from millstream_server.runtime.system.platform import anonymous_bytes
from tests.cluster.process_status import descendants


def mount_point() -> str | None:
    """Where this machine shows cgroup v2, if it does."""
    found = re.search(r"^\S+ (\S+) cgroup2 ", Path("/proc/self/mounts").read_text(), re.MULTILINE)
    return found[1] if found else None


class Cgroup:
    """The files of one container."""

    def __init__(self, folder: Path, limit_bytes: int) -> None:
        self.folder = folder
        self._limit_bytes = limit_bytes
        folder.mkdir(exist_ok=True)
        (folder / "memory.max").write_text(f"{limit_bytes}\n")
        self._publish(0)

    def is_exceeded(self, pid: int) -> bool:
        """Measure the descendants of a process, and compare their memory with the limit."""
        used_bytes = 0
        with suppress(OSError):  # A process has just exited.
            used_bytes = sum(map(anonymous_bytes, descendants(pid)))
            self._publish(used_bytes)
        return used_bytes > self._limit_bytes

    def _publish(self, used_bytes: int) -> None:
        (self.folder / "next").write_text(f"anon {used_bytes}\n")
        (self.folder / "next").replace(self.folder / "memory.stat")
