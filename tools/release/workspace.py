"""The temporary folder in which a release is built, from a copy of the tracked files."""

import os
import shlex
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from tools.release.errors import ReleaseError
from tools.release.instructions import SOURCES, instructions
from tools.release.versions import Version

_TIMEOUT_S = 1800
_LINES_SHOWN = 40
# With these variables, a check could find Millstream elsewhere than in the artifact.
_HIDDEN_VARIABLES = ("PYTHONPATH", "VIRTUAL_ENV", "NODE_PATH", "CLASSPATH", "MILLSTREAM_", "GIT_")
# Git is configured to read this URL from a local repository, and to use no network protocol.
_HOST = "git.example.com"
_URL = f"https://{_HOST}/millstream"
_BRANCH = "main"


def clean_environment() -> dict[str, str]:
    """Return this process's environment, without the variables that would falsify a check."""
    return {name: one for name, one in os.environ.items() if not name.startswith(_HIDDEN_VARIABLES)}


def run(*command: str | Path, folder: Path, variables: Mapping[str, str] | None = None) -> str:
    """Run a command and return its stdout. Raises ReleaseError with the end of its output."""
    shown = shlex.join(map(str, command))
    try:
        done = subprocess.run(
            command,
            cwd=folder,
            env={**clean_environment(), **(variables or {})},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=_TIMEOUT_S,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ReleaseError(f"cannot run {shown}: {error}") from None
    if done.returncode:
        output = (done.stdout + done.stderr).splitlines()[-_LINES_SHOWN:]
        raise ReleaseError("\n  ".join([f"{shown} exited with code {done.returncode}:", *output]))
    return done.stdout


def copy_tracked_files(root: Path, target: Path) -> None:
    """Copy the files that Git tracks, with any uncommitted changes. Raises ReleaseError."""
    for name in run("git", "ls-files", "-z", folder=root).split("\0")[:-1]:
        if os.path.lexists(root / name):
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(root / name, target / name, follow_symlinks=False)


@dataclass(frozen=True)
class Workspace:
    """The state that the builds and the checks of one release share."""

    folder: Path
    version: Version
    #: The public address of the Git repository; empty if there is none yet.
    repository_url: str

    @property
    def source(self) -> Path:
        """The copy of the tracked files. It is also a Git repository with one commit."""
        return self.folder / "source"

    @property
    def dist(self) -> Path:
        """The folder with the artifacts."""
        return self.folder / "dist"

    def fill(self, root: Path) -> None:
        """Create ``source`` from a clone."""
        copy_tracked_files(root, self.source)
        run("git", "init", f"--initial-branch={_BRANCH}", folder=self.source)
        run("git", "add", "--force", "--all", folder=self.source)
        settings = ("user.name=release", f"user.email=release@{_HOST}", "commit.gpgsign=false")
        options = [part for setting in settings for part in ("-c", setting)]
        run("git", *options, "commit", "--no-verify", "--message=Release", folder=self.source)

    def output(self, name: str) -> Path:
        """Create and return a subfolder of ``dist``."""
        (self.dist / name).mkdir(parents=True)
        return self.dist / name

    def new_folder(self) -> Path:
        """Create and return an empty folder."""
        return Path(tempfile.mkdtemp(dir=self.folder))

    def projects(self, language: str) -> Iterator["Project"]:
        """Yield an empty project for each documented way of depending on an SDK."""
        page = (self.source / "client_sdk/README.md").read_text()
        redirect = f"url.{self.source.as_uri()}.insteadOf"
        git_settings = [
            (redirect, _URL),
            (redirect, f"{_URL}.git"),
            ("protocol.allow", "never"),
            ("protocol.file.allow", "always"),
        ]
        variables = {
            "DIST": str(self.dist),
            "REPOSITORY": f"{_URL}.git",
            "REVISION": _BRANCH,
            # The commands' temporary folders are removed with the workspace.
            "TMPDIR": str(self.folder),
            "GOPRIVATE": _HOST,
            "GIT_CONFIG_COUNT": str(len(git_settings)),
        }
        for index, (key, value) in enumerate(git_settings):
            variables |= {f"GIT_CONFIG_KEY_{index}": key, f"GIT_CONFIG_VALUE_{index}": value}
        for source in SOURCES:
            yield Project(self.new_folder(), instructions(page, language, source), variables)


@dataclass(frozen=True)
class Project:
    """A user's project that depends on an SDK."""

    folder: Path
    _script: str
    _variables: Mapping[str, str]

    def add_dependency(self, **variables: str) -> None:
        """Run the documented commands in the project's folder. Raises ReleaseError."""
        variables = {**self._variables, **variables}
        run("bash", "-euc", self._script, folder=self.folder, variables=variables)
