"""Lets the node read the files that its settings name, such as a secret that root created."""

import os
import pwd
import subprocess
from collections.abc import Mapping
from pathlib import Path

from millstream_server.cli.commands.nodes.local import service_layout as layout
from millstream_server.cli.commands.security.files import write_file
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.output import Output
from millstream_server.installer import sandbox
from millstream_server.installer.installation import share_with_node
from millstream_server.node.config import NodeConfig


def names_file(setting: str) -> bool:
    """Return True if the value of a setting is a file that the node reads."""
    return setting.endswith(".file")


def with_absolute_paths(settings: Mapping[str, str]) -> dict[str, str]:
    """Resolve the paths of the command line, because the node has another working directory."""
    return {
        name: os.path.abspath(value)
        if value and (names_file(name) or name == "data.dir")
        else value
        for name, value in settings.items()
    }


def checked_files(config: NodeConfig, changes: Mapping[str, str]) -> dict[str, Path]:
    """Return the files by setting, except for those that setup creates. Raises UsageError if one
    is unreadable or empty."""
    files = {}
    for name, value in config.model_dump(by_alias=True).items():
        if not (value and names_file(name)):
            continue
        path = layout.SETTINGS_FOLDER / value
        if path.parent == layout.SECURITY.path and name not in changes:
            continue
        try:
            content = path.read_bytes()
        except OSError as error:
            raise UsageError(f"{name}: cannot read {path}: {error.strerror}") from None
        if not content.strip():
            raise UsageError(f"{name}: {path} is empty")
        files[name] = path
    return files


def hand_over(output: Output, files: Mapping[str, Path]) -> dict[str, str]:
    """Share the files in the settings folder with the node, and copy any other file that it cannot
    read. Returns the settings that name the copies. Raises OSError."""
    copies = {}
    for name, path in files.items():
        is_hidden = bool(sandbox.reading_problem(path))
        if path.resolve().parent == layout.SETTINGS_FOLDER and not is_hidden:
            share_with_node(path)
        elif is_hidden or not node_can_read(path):
            copy = layout.SECURITY.path / name.removesuffix(".file")
            write_file(copy, path.read_bytes(), is_secret=True)
            share_with_node(copy)
            copies[name] = str(copy)
            output.note(f"the node cannot read {path}, so {name} now names the copy {copy}")
    return copies


def node_can_read(path: Path) -> bool:
    """Return True if the node's user can read a file, or everything in a folder."""
    account = pwd.getpwnam(layout.USER)
    groups = os.getgrouplist(account.pw_name, account.pw_gid)
    tested = subprocess.run(
        ["find", "-L", path, "!", "-readable", "-print", "-quit"],
        cwd="/",
        capture_output=True,
        user=account.pw_uid,
        group=account.pw_gid,
        extra_groups=groups,
        check=False,
    )
    return tested.returncode == 0 and not tested.stdout
