"""``make dist``: builds the artifacts into ``dist/VERSION``, and prints one JSON object.

The folder is replaced only after every check has passed. ``ONLY`` selects kinds of artifacts, and
``REPOSITORY_URL`` is the public address of the Git repository, which Maven Central requires.
"""

import hashlib
import os
import re
import shutil
import sys
import tempfile
import time
from pathlib import Path

from tests.repository import ROOT
from tools.figures import print_result, progress
from tools.release import go, helm, maven, npm, python
from tools.release.errors import ReleaseError
from tools.release.versions import Version, agreed_version
from tools.release.workspace import Workspace

_KINDS = {"helm": helm, "python": python, "npm": npm, "maven": maven, "go": go}


def _chosen_kinds(only: str) -> list[str]:
    """Return the kinds to build. Raises ReleaseError if one is unknown or lacks its programs."""
    kinds = list(dict.fromkeys(only.split(",") if only else _KINDS))
    for kind in kinds:
        if kind not in _KINDS:
            raise ReleaseError(f"ONLY={kind} is unknown: use any of {', '.join(_KINDS)}")
    for kind in kinds:
        for program in _KINDS[kind].PROGRAMS:
            if shutil.which(program) is None:
                raise ReleaseError(f"{program} is not installed: leave out {kind} with ONLY=")
    return kinds


def _check_repository_url(url: str, version: Version) -> None:
    """Raise ReleaseError unless the URL can be published in the POM."""
    if url and not re.fullmatch(r"https://[^\s@]+", url):
        raise ReleaseError("REPOSITORY_URL must be an https:// address without credentials")
    if not url and not version.is_development:
        raise ReleaseError("set REPOSITORY_URL to the public Git repository, for Maven Central")
    if not url:
        progress("the POM will name no repository, which Maven Central needs: set REPOSITORY_URL")


def _write_checksums(folder: Path) -> list[str]:
    """Write the file SHA256SUMS, and return the names of the artifacts."""
    names = sorted(str(path.relative_to(folder)) for path in folder.glob("*/*"))
    sums = (hashlib.sha256((folder / name).read_bytes()).hexdigest() for name in names)
    lines = (f"{digest}  {name}\n" for digest, name in zip(sums, names, strict=True))
    (folder / "SHA256SUMS").write_text("".join(lines))
    return names


def _release() -> dict[str, object]:
    start_s = time.monotonic()
    kinds = _chosen_kinds(os.environ.get("ONLY", ""))
    version = agreed_version(ROOT)
    url = os.environ.get("REPOSITORY_URL", "")
    if "maven" in kinds:
        _check_repository_url(url, version)
    target = ROOT / "dist" / version.python
    with tempfile.TemporaryDirectory(prefix="millstream-release-") as folder:
        workspace = Workspace(Path(folder), version, url)
        workspace.fill(ROOT)
        for kind in kinds:
            progress(f"{kind}: building")
            _KINDS[kind].build(workspace)
            progress(f"{kind}: checking")
            _KINDS[kind].check(workspace)
        artifacts = _write_checksums(workspace.dist)
        if target.exists():
            shutil.rmtree(target)
        shutil.copytree(workspace.dist, target)
    return {
        "version": version.python,
        "folder": str(target.relative_to(ROOT)),
        "artifacts": artifacts,
        "seconds": round(time.monotonic() - start_s),
    }


def main() -> int:
    """Build and check the release, and return the exit code."""
    try:
        print_result(_release())
    except ReleaseError as error:
        progress(f"dist: {error}")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
