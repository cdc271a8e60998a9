"""Small virtual disks, each an ext4 file system in a file, that can simulate power loss.

Power loss is ``EXT4_IOC_SHUTDOWN`` without a flush, as in Linux's file system tests: unsynced data
is gone after the next mount. All mounts are in a mount namespace that only this process and its
children use, so no mount is left behind, even after a crash.
"""

import ctypes
import errno
import fcntl
import os
import shutil
import struct
import subprocess
import time
from pathlib import Path

_CLONE_NEWNS = 0x00020000
_SHUTDOWN = 0x8004587D
_NO_FLUSH = 2
_UNMOUNT_S = 20.0
_FILL_STEP_BYTES = 16 * 1024
_TRIED_MEGABYTES = 4
# These folders are not on every user's PATH.
_SYSTEM_PROGRAMS = ("/usr/sbin", "/sbin")


class DisksForbidden(RuntimeError):
    """This machine does not allow mounting. The message gives the reason."""


def enter_own_namespace(folder: Path) -> None:
    """Move this thread and its future children to a private mount namespace, and test that a disk
    can be mounted in ``folder``. Call this before starting other threads. Raises DisksForbidden."""
    library = ctypes.CDLL(None, use_errno=True)
    if library.unshare(_CLONE_NEWNS) != 0:
        raise DisksForbidden(f"unshare: {os.strerror(ctypes.get_errno())}")
    _run("mount", "--make-rprivate", "/")
    image = folder / "tried.disk"
    Disk(image, folder / "tried", _TRIED_MEGABYTES).unmount()
    image.unlink()


class Disk:
    """One disk. The constructor creates and mounts it."""

    def __init__(self, image: Path, folder: Path, megabytes: int) -> None:
        """Create the disk and mount it at ``folder``. Raises DisksForbidden."""
        self.folder = folder
        self._image = image
        self._ballast = folder / "ballast"
        self._is_filled = False
        with open(image, "wb") as file:
            file.truncate(megabytes << 20)
        folder.mkdir(parents=True, exist_ok=True)
        _run("mkfs.ext4", "-q", "-F", "-m", "0", str(image))
        self.mount()

    def mount(self) -> None:
        """Mount the disk. Raises DisksForbidden."""
        _run("mount", "-o", "loop", str(self._image), str(self.folder))
        if not self._is_filled:  # A power loss may have undone the removal of the ballast file.
            self._ballast.unlink(missing_ok=True)

    def unmount(self) -> None:
        """Unmount the disk. Raises DisksForbidden if it is still in use after a timeout."""
        deadline_s = time.monotonic() + _UNMOUNT_S
        while True:
            try:
                _run("umount", str(self.folder))
            except DisksForbidden:
                if time.monotonic() > deadline_s:
                    raise
                time.sleep(0.05)
            else:
                return

    def cut_power(self) -> None:
        """Drop all unsynced data. Every operation on the disk fails until it is remounted."""
        folder = os.open(self.folder, os.O_RDONLY)
        try:
            fcntl.ioctl(folder, _SHUTDOWN, struct.pack("I", _NO_FLUSH))
        finally:
            os.close(folder)

    def make_read_only(self) -> None:
        """Make the disk read-only until it is remounted, as ext4 does after an error."""
        _run("mount", "-o", "remount,abort", str(self.folder))

    def fill(self, leave_bytes: int) -> None:
        """Fill the disk, leaving ``leave_bytes`` free."""
        self._is_filled = True
        status = os.statvfs(self.folder)
        size = max(0, status.f_bavail * status.f_frsize - leave_bytes)
        with open(self._ballast, "wb") as ballast:
            while size > 0:
                try:
                    os.posix_fallocate(ballast.fileno(), 0, size)
                except OSError as error:
                    # Other processes are writing too, and the ballast's extents also need space.
                    if error.errno != errno.ENOSPC:
                        raise
                    size -= _FILL_STEP_BYTES
                else:
                    return

    def empty(self) -> None:
        """Free the space that ``fill`` took."""
        self._is_filled = False
        self._ballast.unlink(missing_ok=True)


def _run(*command: str) -> None:
    path = os.pathsep.join((os.environ.get("PATH", os.defpath), *_SYSTEM_PROGRAMS))
    program = shutil.which(command[0], path=path) or command[0]
    try:
        done = subprocess.run([program, *command[1:]], capture_output=True, text=True, check=False)
    except OSError as error:
        raise DisksForbidden(str(error)) from None
    if done.returncode:
        raise DisksForbidden(f"{' '.join(command)}: {done.stderr.strip()}")
