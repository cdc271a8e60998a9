"""Creates folders that survive a power failure.

A new folder is an entry in its parent. If the parent is not synced, the folder and everything in it
can be lost. An earlier process may have created the folder and exited before the sync, so the
parent of an existing folder is synced too.
"""

import errno
import posixpath

from millstream_server.runtime.system.interfaces import Files

# The errors that a sync returns if the parent of a mounted volume belongs to another user or is
# read-only.
_NOT_OURS = frozenset({errno.EACCES, errno.EPERM, errno.EROFS, errno.EINVAL})


def make_durable_folder(files: Files, path: str, *, private: bool = True) -> None:
    """Create a folder and its parents; on return all of them are durable. Only its owner can
    enter a new ``private`` folder. An existing folder keeps its permissions. Raises OSError."""
    parent = posixpath.dirname(path) or "."
    if not files.exists(parent):
        make_durable_folder(files, parent, private=False)
    existed = files.exists(path)
    files.make_directory(path, private=private)
    try:
        files.sync_directory(parent)
    except OSError as error:
        if not existed or error.errno not in _NOT_OURS:
            raise
