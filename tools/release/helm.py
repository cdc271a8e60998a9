"""Packages and checks the Helm chart."""

from tools.release.errors import ReleaseError
from tools.release.workspace import Workspace, run

PROGRAMS = ("helm",)
_CHART = "deploy/helm/millstream"


def build(workspace: Workspace) -> None:
    """Package the chart."""
    output = workspace.output("helm")
    run("helm", "package", _CHART, "--destination", output, folder=workspace.source)


def check(workspace: Workspace) -> None:
    """Lint and render the package, with its defaults and with each file of values for tests."""
    folder = workspace.dist / "helm"
    package = f"millstream-{workspace.version.semantic}.tgz"
    examples = sorted((workspace.source / _CHART / "ci").glob("*.yaml"))
    for values in ([], *([f"--values={path}"] for path in examples)):
        run("helm", "lint", "--strict", package, *values, folder=folder)
    image = f"millstream:{workspace.version.python}"
    if image not in run("helm", "template", "millstream", package, folder=folder):
        raise ReleaseError(f"the chart does not run the image {image}")
