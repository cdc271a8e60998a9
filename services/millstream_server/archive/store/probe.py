"""Checks that a store allows every kind of request."""

from millstream_server.archive.store.errors import Cause, MissingObjectError, StoreError
from millstream_server.archive.store.interface import ObjectStore

_CONTENT = b"Millstream wrote this object to check its permissions. It can be deleted.\n"


async def probe(store: ObjectStore, key: str) -> None:
    """Write, read, list and delete an object with an unused key. Raises StoreError."""
    await store.put(key, _CONTENT)
    try:
        is_readable = await store.get_range(key, 1, 9) == _CONTENT[1:10]
        keys = [listed.key async for listed in store.objects(key.rpartition("/")[0])]
    except MissingObjectError:
        is_readable, keys = False, []
    except StoreError:
        await store.delete([key])
        raise
    errors = await store.delete([key])
    # A bucket that locks new objects allows their deletion later.
    if errors and errors[key].cause is not Cause.LOCKED:
        raise errors[key]
    if not is_readable or key not in keys:
        raise StoreError(
            Cause.FAILED, f"{store.url} does not return an object that was just written to it"
        )
