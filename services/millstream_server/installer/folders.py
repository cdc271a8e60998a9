"""Checks that the node's service can use the folders in its settings."""

from pathlib import Path

from millstream_server.archive.store.location import parse_url
from millstream_server.cli.commands.nodes.local import service_layout as layout
from millstream_server.cli.invocation.failures import UsageError
from millstream_server.cli.invocation.output import Output
from millstream_server.installer import sandbox
from millstream_server.node.config import NodeConfig


def folder_of(url: str) -> Path | None:
    """Return the folder of a ``file://`` URL, and None for a bucket or an empty URL."""
    location = parse_url(url) if url else None
    return Path(location.path) if location and location.scheme == "file" else None


def problems_of(config: NodeConfig, *, is_new: bool) -> list[str]:
    """Return one sentence for each folder that the service cannot use."""
    checks = {
        "the settings": (layout.SETTINGS_FOLDER, sandbox.reading_problem),
        "data.dir": (layout.SETTINGS_FOLDER / config.data_dir, sandbox.writing_problem),
        "archive.url": (folder_of(config.archive_url), sandbox.writing_problem),
        # Only a new node reads the backup.
        "restore.from": (
            folder_of(config.restore_from) if is_new else None,
            sandbox.reading_problem,
        ),
    }
    found = {name: check(folder) for name, (folder, check) in checks.items() if folder}
    return [f"{name}: {problem}" for name, problem in found.items() if problem]


def check_folders(
    output: Output, config: NodeConfig, installed: NodeConfig | None, *, is_new: bool
) -> None:
    """Raise UsageError if the service cannot use a folder. A folder of the installed settings only
    gets a warning, so that a certificate's renewal, for example, still succeeds."""
    problems = problems_of(config, is_new=is_new)
    known = problems_of(installed, is_new=False) if installed else []
    advice = "use a folder in /var/lib, /srv or /mnt, or mount the folder there"
    if new := [problem for problem in problems if problem not in known]:
        raise UsageError(f"{'; '.join(new)}. Nothing was changed: {advice}")
    for problem in problems:
        output.warn(f"warning: {problem}. Save its files before the node stops, and {advice}")
