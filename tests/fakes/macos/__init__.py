"""Makes Python processes on Linux behave as on macOS, through ``sitecustomize.py``."""

import os
from pathlib import Path


class FakeMac:
    """The environment of such processes, and the record of what they did."""

    def __init__(self, folder: Path) -> None:
        self._record = folder / "fake-macos.txt"
        self._record.touch()
        paths = filter(None, [str(Path(__file__).parent), os.environ.get("PYTHONPATH")])
        self.environment = {
            **os.environ,
            "PYTHONPATH": os.pathsep.join(paths),
            "FAKE_MACOS_RECORD": str(self._record),
        }

    def _events(self, kind: str) -> list[str]:
        lines = (line.partition(" ") for line in self._record.read_text().splitlines())
        return [detail for found, _, detail in lines if found == kind]

    def commands(self) -> list[str]:
        """The command lines of the processes that have started."""
        return self._events("start")

    def fully_synced(self) -> set[Path]:
        """The files and folders that were synced with F_FULLFSYNC."""
        return set(map(Path, self._events("F_FULLFSYNC")))

    def weakly_synced(self) -> set[Path]:
        """The files and folders that were synced with fsync, which is not durable on macOS."""
        return set(map(Path, self._events("fsync")))
