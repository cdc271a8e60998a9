"""Detects whether a bucket still has the objects that an erasure has replaced or deleted.

With versioning, which Object Lock implies, a bucket keeps such objects as noncurrent versions. A
*witness* is a small object that is written after the erasure. A version may have erased records if
it became noncurrent before that. Later versions, which every backup round leaves, do not count.

Not every store and every policy allows a listing of versions. The witness is therefore overwritten
with the id of its own first version, which then stands for the others: a lifecycle rule or a
command that removes all noncurrent versions removes that one too.

A deleted object becomes current again if its delete marker is removed before its version. That
happens when Object Lock rejects only the removal of the version. The bucket then has no old version
but still has the records, and a second deletion comes after the witness. So the first check that
lists an old version stores the names of the deleted objects beside the witness. Any version of
these objects counts, whether it is current or not.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress

from millstream_server.archive.store.errors import MissingObjectError, StoreError, StoreErrorCause
from millstream_server.archive.store.interface import ObjectHistory, ObjectStore

_FIRST_CONTENT = b"Millstream checks whether this bucket keeps old versions.\n"
_VERSION_PREFIX = b"version="
_DELETED_NAMES = ".deleted"
# Manifests have no records.
_MANIFEST = ".json"

#: Deletes the objects that are current again, except those in use. Returns the deleted keys.
DeleteRevived = Callable[[Sequence[str]], Awaitable[Sequence[str]]]


def witness_key(root: str, number: int, erasure_id: bytes) -> str:
    """Return the key of an erasure's witness in an archive or a backup. The number alone would not
    do: a rollback repeats it, and the earlier witness is older than the new erasure's versions."""
    return f"{root}/erasures/{number}-{erasure_id.hex()}"


def old_versions_advice(url: str) -> str:
    """Explain why an erasure is incomplete, and what to do."""
    return (
        f"the bucket of {url} keeps old versions of objects, which may still have the records; "
        "delete all its noncurrent versions, or let a lifecycle rule expire them. With Object "
        "Lock, this needs the governance bypass or the expiry of the retention. Remove delete "
        "markers last, because an object without its marker becomes current again"
    )


async def old_versions_remain(
    store: ObjectStore,
    key: str,
    *,
    topic_ids: Iterable[bytes] | None = None,
    had_objects: bool = True,
    delete_revived: DeleteRevived | None = None,
) -> bool:
    """Return True while some topics, by default all in the witness's root, have versions from
    before the witness. The first call creates it, so that call must follow the last deletion of the
    erasure. ``had_objects`` is False if there was nothing to erase. Raises StoreError, and the
    errors of ``delete_revived``."""
    if not store.supports_versions:
        return False
    content = await _ensure_witness(store, key, had_objects=had_objects)
    witnesses = key.rpartition("/")[0]
    data = f"{witnesses.rpartition('/')[0]}/data"
    folders = [data] if topic_ids is None else [f"{data}/{each.hex()}" for each in topic_ids]
    times_ms = {each.key: each.modified_ms async for each in store.objects(witnesses)}
    if key not in times_ms:
        raise StoreError(StoreErrorCause.FAILED, f"the listing of {store.url} still lacks {key}")
    remain = await store.has_old_versions(folders, times_ms[key])
    names_key = f"{key}{_DELETED_NAMES}"
    if remain is None:
        return await _has_first_version(store, key, content)
    if names_key in times_ms:
        return remain or await _deleted_objects_remain(store, names_key, folders, delete_revived)
    if remain:
        await _store_deleted_names(store, names_key, folders, times_ms[key])
    return remain


async def _store_deleted_names(
    store: ObjectStore, names_key: str, folders: Sequence[str], until_ms: int
) -> None:
    def is_deleted(history: ObjectHistory) -> bool:
        may_have_records = not history.key.endswith(_MANIFEST)
        return may_have_records and not history.is_current and history.was_replaced_by(until_ms)

    deleted = await _histories(store, folders, is_deleted)
    await store.put(names_key, "".join(f"{_name(each)}\n" for each in deleted).encode())


async def _deleted_objects_remain(
    store: ObjectStore, names_key: str, folders: Sequence[str], delete_revived: DeleteRevived | None
) -> bool:
    names = set((await store.get(names_key)).decode(errors="replace").splitlines())
    remaining = await _histories(store, folders, lambda history: _name(history) in names)
    revived = [history.key for history in remaining if history.is_current]
    if not revived or delete_revived is None:
        return bool(remaining)
    deleted_again = await delete_revived(revived)
    return bool(deleted_again) or len(revived) < len(remaining)


async def _histories(
    store: ObjectStore, folders: Sequence[str], is_wanted: Callable[[ObjectHistory], bool]
) -> list[ObjectHistory]:
    histories = await store.histories(folders, is_wanted)
    if histories is None:
        raise StoreError(StoreErrorCause.FAILED, f"cannot list the versions in {store.url}")
    return histories


def _name(history: ObjectHistory) -> str:
    """A name has a random part, so it identifies an object without its folder."""
    return history.key.rpartition("/")[2]


async def _ensure_witness(store: ObjectStore, key: str, *, had_objects: bool) -> bytes:
    content = b""
    with suppress(MissingObjectError):
        content = await store.get(key)
    if content.startswith(_VERSION_PREFIX):
        return content
    version = ""
    if had_objects:
        if content != _FIRST_CONTENT:
            await store.put(key, _FIRST_CONTENT)
        version = await store.version(key)
    content = _VERSION_PREFIX + version.encode()
    try:
        await store.put(key, content)
    except StoreError as error:
        # A later call overwrites the witness. Until then, its first version can still be read.
        if error.cause is not StoreErrorCause.LOCKED:
            raise
    return content


async def _has_first_version(store: ObjectStore, key: str, content: bytes) -> bool:
    version = content.removeprefix(_VERSION_PREFIX).decode(errors="replace")
    if not version:
        return False
    try:
        # A server without versions may ignore the id, and return the current content.
        return await store.get_version(key, version) != content
    except MissingObjectError:
        return False
    except StoreError as error:
        if error.cause is not StoreErrorCause.DENIED:
            raise
        return True  # The bucket has assigned a version, and nothing shows that it is gone.
