"""Locates the files that Millstream keeps for a user between runs."""

import os
from collections.abc import Mapping
from pathlib import Path

STATE_VARIABLE = "XDG_STATE_HOME"


def state_folder(environment: Mapping[str, str]) -> Path:
    """Return Millstream's folder in the XDG state directory, without creating it."""
    base = environment.get(STATE_VARIABLE) or os.path.expanduser("~/.local/state")
    return Path(base, "millstream")
