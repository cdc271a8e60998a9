"""Builds and checks the npm package of the TypeScript SDK."""

import json

from tools.release.errors import ReleaseError
from tools.release.workspace import Workspace, run

PROGRAMS = ("node", "npm", "make")
_IMPORT = """
import { Consumer, Producer } from "@millstream/client";
import { BrokerService } from "@millstream/client/v1/broker_service_pb";
"""


def build(workspace: Workspace) -> None:
    """Pack the package, which compiles it first."""
    sdk = workspace.source / "client_sdk/typescript"
    run("npm", "pack", "--pack-destination", workspace.output("npm"), folder=sdk)


def check(workspace: Workspace) -> None:
    """Install the package into new projects, and import it."""
    for project in workspace.projects("TypeScript"):
        run("npm", "init", "--yes", folder=project.folder)
        project.add_dependency(npm_config_audit="false", npm_config_fund="false")
        run("node", "--input-type=module", "--eval", _IMPORT, folder=project.folder)
        installed = project.folder / "node_modules/@millstream/client"
        package = json.loads((installed / "package.json").read_text())
        if package["version"] != workspace.version.semantic:
            raise ReleaseError(f"the npm package has the version {package['version']}")
        for name in (package["types"], "LICENSE", "README.md"):
            if not (installed / name).is_file():
                raise ReleaseError(f"the npm package lacks {name}")
