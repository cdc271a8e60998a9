"""Hatchling's build hook, which keeps untracked files out of the sdist and the wheel.

pyproject.toml excludes every file, and this hook adds back those that Git tracks. It runs in the
build's own environment, so it cannot import anything from the repository.
"""

import re
import subprocess
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

_SPECIAL_IN_PATTERNS = re.compile(r"[\\*?\[\] ]")


class TrackedFilesHook(BuildHookInterface):
    """Selects the tracked files of a clone, and all files of any other folder, such as an unpacked
    sdist."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Add the files to the build."""
        tracked = self._tracked()
        if "pyproject.toml" in tracked:
            patterns = ["/" + _SPECIAL_IN_PATTERNS.sub(r"\\\g<0>", name) for name in tracked]
        else:
            patterns = ["*"]
        build_data["artifacts"] += patterns

    def _tracked(self) -> list[str]:
        if not Path(self.root, ".git").exists():
            return []
        # If RE2 is installed, it matches the patterns, and it rejects as many as the whole
        # repository has files. Only the files that the target can include are therefore listed.
        paths = ["pyproject.toml", *self.build_config.only_include.values()]
        try:
            command = ["git", "ls-files", "-z", "--", *paths]
            listed = subprocess.check_output(command, cwd=self.root, text=True)
        except (OSError, subprocess.CalledProcessError) as error:
            problem = f"Git cannot list the tracked files: {error}"
            if self.target_name == "sdist":
                raise RuntimeError(problem) from None
            # Installing from a clone must also work in a container without Git.
            self.app.display_warning(f"{problem}; the wheel includes untracked files too")
            return []
        return listed.split("\0")[:-1]
