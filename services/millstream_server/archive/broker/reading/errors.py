"""The error of a read that needs a lost object."""

from millstream_server.storage.model.errors import StorageError


class LostObjectError(StorageError):
    """The store responds, but an object of its current manifest is missing or corrupt."""
