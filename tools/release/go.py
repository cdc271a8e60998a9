"""Packs and checks the Go module. Go has no registry, so a Git tag publishes the module."""

import shutil

from tools.release.versions import go_module_path
from tools.release.workspace import Workspace, run

PROGRAMS = ("go", "tar")
_SDK = "client_sdk/go"


def build(workspace: Workspace) -> None:
    """Pack the module's files, for users who cannot reach the repository."""
    archive = workspace.output("go") / f"millstream-go-{workspace.version.semantic}.tar.gz"
    options = ("--prefix=millstream-go/", f"--output={archive}")
    run("git", "archive", *options, f"HEAD:{_SDK}", folder=workspace.source)


def check(workspace: Workspace) -> None:
    """Compile an example in new modules. They require the release's version, so Go itself checks
    that this version fits the module's path."""
    sdk = workspace.source / _SDK
    required = f"{go_module_path((sdk / 'go.mod').read_text())}@v{workspace.version.semantic}"
    for project in workspace.projects("Go"):
        run("go", "mod", "init", "example", folder=project.folder)
        for path in (sdk / "examples/produce").glob("*.go"):
            shutil.copy(path, project.folder)
        project.add_dependency()
        run("go", "mod", "edit", f"-require={required}", folder=project.folder)
        run("go", "build", folder=project.folder)
