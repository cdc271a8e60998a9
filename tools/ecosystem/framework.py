"""The interface of a framework's test."""

from abc import ABC, abstractmethod
from pathlib import Path
from typing import Any

from tools.ecosystem.cluster import Cluster


class Framework(ABC):
    """``programs`` holds downloads that later runs may reuse, and ``folder`` this run's files."""

    # The heading of the framework's section on the page.
    title: str

    def __init__(self, programs: Path, folder: Path) -> None:
        self.programs = programs
        self.folder = folder

    def reason_to_skip(self) -> str | None:
        """Return the reason why the framework cannot be tested, if there is one."""
        return None

    @abstractmethod
    def install(self) -> None:
        """Install the programs that are still missing. Raises NotInstalledError."""

    @abstractmethod
    def check(self, cluster: Cluster) -> dict[str, Any]:
        """Run the test, and return its figures. Raises CheckError."""
