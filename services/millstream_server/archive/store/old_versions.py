"""Detects whether a bucket still has the objects that an erasure has replaced or deleted.

With versioning, which Object Lock implies, a bucket keeps such objects as noncurrent versions. The
client can neither list these nor read the bucket's settings. A *witness* takes their place: a small
object that is written and overwritten after the erasure, and whose content is the id of its own
first version. A lifecycle rule or a command that removes the bucket's noncurrent versions removes
that one too. Suspending versioning removes none of them.
"""

from contextlib import suppress

from millstream_server.archive.store.errors import Cause, MissingObjectError, StoreError
from millstream_server.archive.store.interface import ObjectStore

_FIRST_CONTENT = b"Millstream checks whether this bucket keeps old versions.\n"
_VERSION_PREFIX = b"version="


def witness_key(root: str, erasure: int) -> str:
    """Return the key of an erasure's witness in an archive or a backup."""
    return f"{root}/erasures/{erasure}"


def old_versions_advice(url: str) -> str:
    """Explain why an erasure is incomplete, and what to do."""
    return (
        f"the bucket of {url} keeps old versions of objects, which may still have the records; "
        "delete all its noncurrent versions, or let a lifecycle rule expire them"
    )


async def old_versions_remain(store: ObjectStore, key: str, *, had_objects: bool = True) -> bool:
    """Return True while the bucket has the first version of a witness. The first call creates the
    witness, so it must follow the last deletion of the erasure. ``had_objects`` is False if there
    was nothing to erase. Raises StoreError."""
    if not store.supports_versions:
        return False
    content = b""
    with suppress(MissingObjectError):
        content = await store.get(key)
    if not content.startswith(_VERSION_PREFIX):
        content = _VERSION_PREFIX
        if had_objects:
            await store.put(key, _FIRST_CONTENT)
            content += (await store.version(key)).encode()
        await store.put(key, content)
    version = content.removeprefix(_VERSION_PREFIX).decode(errors="replace")
    if not version:
        return False
    try:
        # A server without versions may ignore the id, and return the current content.
        return await store.get_version(key, version) != content
    except MissingObjectError:
        return False
    except StoreError as error:
        if error.cause is not Cause.DENIED:
            raise
        return True  # The bucket has assigned a version, and nothing shows that it is gone.
