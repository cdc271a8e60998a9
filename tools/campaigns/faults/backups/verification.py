"""Distinguishes a corrupt backup from a backup that has only skipped some partitions."""

import json
from pathlib import Path
from typing import Literal

from tools.campaigns.faults.backups.commands import Commands

BackupState = Literal["intact", "stale", "corrupt"]


def verify_backup(commands: Commands, backup: Path) -> tuple[BackupState, str]:
    """Run `backup verify`, and return the state of the backup and the command's output."""
    code, output = commands.run("backup", "verify", backup.as_uri(), "--format", "json")
    if code == 0:
        return "intact", output
    return ("stale" if _is_only_stale(output) else "corrupt"), output


def _is_only_stale(output: str) -> bool:
    """Return True if `backup verify` has reported skipped partitions, and no other problem."""
    try:
        # The command's warnings surround its report.
        report, _ = json.JSONDecoder().raw_decode(output, output.index("{"))
    except ValueError:
        return False
    return bool(report.get("stalePartitionCount")) and not report["problems"]
