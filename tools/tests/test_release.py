"""Packages that are built in a clone with untracked files do not contain them, and ``make dist``
fails for a broken package."""

import json
import os
import subprocess
import sys
import tarfile
from zipfile import ZipFile

import pytest

from tests.programs import installed
from tests.repository import ROOT
from tools.release.versions import agreed_version
from tools.release.workspace import Workspace

pytestmark = pytest.mark.campaign

VERSION = agreed_version(ROOT)
CHART = "deploy/helm/millstream"
UNTRACKED = (
    "untracked.txt",
    "client_sdk/python/millstream/untracked.py",
    "services/millstream_server/untracked folder/[node].key",
    "services/millstream_server/runtime/web/console_files/console/untracked.js",
    f"{CHART}/untracked.yaml",
)


@pytest.fixture
def clone(tmp_path):
    workspace = Workspace(tmp_path, VERSION, "")
    workspace.fill(ROOT)
    for name in UNTRACKED:
        (workspace.source / name).parent.mkdir(exist_ok=True)
        (workspace.source / name).write_text("secret\n")
    return workspace.source


def make_dist(clone, **variables):
    return subprocess.run(
        [sys.executable, "-m", "tools.release"],
        cwd=clone,
        env={**os.environ, "ONLY": "helm", "REPOSITORY_URL": "", **variables},
        capture_output=True,
        text=True,
        check=False,
    )


def names_in(archive):
    if archive.suffix == ".whl":
        with ZipFile(archive) as wheel:
            return wheel.namelist()
    with tarfile.open(archive) as packed:
        return packed.getnames()


def test_a_plain_python_build_takes_only_tracked_files(clone, tmp_path):
    tools = tmp_path / "tools"
    install = ["install", "--quiet", "--no-compile", "--target", tools, "build", "hatchling"]
    subprocess.run([sys.executable, "-m", "pip", *install], check=True)

    def build(folder, *options):
        command = [sys.executable, "-m", "build", "--no-isolation", "--outdir", folder, *options]
        subprocess.run(command, cwd=clone, env={**os.environ, "PYTHONPATH": str(tools)}, check=True)
        return {path.suffix: names_in(path) for path in folder.iterdir()}

    through_sdist, direct = build(tmp_path / "both"), build(tmp_path / "wheel", "--wheel")
    assert through_sdist[".whl"] == direct[".whl"]
    assert not [name for name in through_sdist[".gz"] + direct[".whl"] if "untracked" in name]
    server = ["git", "ls-files", "millstream_server"]
    tracked = subprocess.check_output(server, cwd=clone / "services", text=True).splitlines()
    assert set(tracked) <= set(direct[".whl"])


def test_make_dist_takes_only_tracked_files(clone):
    installed("helm")
    done = make_dist(clone)
    assert done.returncode == 0, done.stderr
    result = json.loads(done.stdout.splitlines()[-1])
    assert result["artifacts"] == [f"helm/millstream-{VERSION.semantic}.tgz"]
    folder = clone / result["folder"]
    names = names_in(folder / result["artifacts"][0])
    assert "millstream/values.yaml" in names
    assert not [name for name in names if "untracked" in name]
    subprocess.run(["sha256sum", "--check", "SHA256SUMS"], cwd=folder, check=True)


@pytest.mark.parametrize(
    ("name", "old", "new", "message"),
    [
        ("Chart.yaml", f"\nversion: {VERSION.semantic}", "\nversion: 0.0.1", "has 0.0.1 instead"),
        ("values.yaml", "\nimage:", "\nimages:", "helm lint"),
    ],
)
def test_a_broken_package_fails_and_is_not_delivered(clone, name, old, new, message):
    installed("helm")
    path = clone / CHART / name
    path.write_text(path.read_text().replace(old, new))
    done = make_dist(clone)
    assert (done.returncode, done.stdout) == (1, "")
    assert message in done.stderr
    assert not (clone / "dist").exists()


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        ({"ONLY": "cargo"}, "ONLY=cargo is unknown"),
        ({"ONLY": "maven", "PATH": ""}, "mvn is not installed"),
    ],
)
def test_a_release_that_cannot_start_says_why(variables, message):
    done = make_dist(ROOT, **variables)
    assert done.returncode == 1
    assert done.stderr.startswith(f"dist: {message}")
