"""Finds the paths that the units hide from their services, or make read-only.

See ProtectHome, PrivateTmp, PrivateDevices and ProtectSystem in systemd.exec(5).
"""

import os
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

import millstream_server

_HIDDEN = {
    **dict.fromkeys(("/home", "/root", "/run/user"), "is hidden from services"),
    **dict.fromkeys(("/tmp", "/var/tmp"), "is temporary: a service gets its own, until it stops"),
}
_UNWRITABLE = {
    **_HIDDEN,
    **dict.fromkeys(("/usr", "/boot", "/efi", "/etc"), "is read-only for services"),
    **dict.fromkeys(("/dev", "/run"), "is emptied at every boot"),
}
# Linux's own limit. See path_resolution(7).
_LINKS_MAX = 40


def reading_problem(path: Path) -> str:
    """Return why a service cannot read a path, or an empty string."""
    return _problem(path, _HIDDEN)


def writing_problem(folder: Path) -> str:
    """Return why a service cannot keep files in a folder, or an empty string."""
    target = Path(os.path.realpath(folder))
    # Desktops mount disks in /run/media, for example.
    is_on_disk = any(
        each.parent.is_relative_to("/run") and os.path.ismount(each)
        for each in (target, *target.parents)
    )
    return reading_problem(folder) or ("" if is_on_disk else _problem(target, _UNWRITABLE))


def program_problem() -> str:
    """Return why a service cannot run this installation of Millstream, or an empty string."""
    places = (sys.prefix, sys.executable, sys.base_prefix, *millstream_server.__path__)
    return next(filter(None, (reading_problem(Path(place)) for place in places)), "")


def _problem(path: Path, reasons: Mapping[str, str]) -> str:
    visited = set(_visited(path.absolute()))
    for folder, reason in reasons.items():
        # On some systems, /home is itself a link.
        if visited & {Path(folder), Path(os.path.realpath(folder))}:
            relation = "is in" if path.is_relative_to(folder) else "leads into"
            return f"{path} {relation} {folder}, which {reason}"
    return ""


def _visited(path: Path) -> Iterator[Path]:
    """Yield every entry that the kernel looks up to resolve an absolute path. A link in a hidden
    folder is hidden too, wherever it leads."""
    current, remaining, links = Path("/"), list(path.parts), 0
    while remaining and links <= _LINKS_MAX:
        part = remaining.pop(0)
        entry = current.parent if part == ".." else current / part
        yield entry
        if os.path.islink(entry):
            links += 1
            remaining[:0] = entry.readlink().parts
        else:
            current = entry
