"""Computes the ETag that S3 gives an unencrypted object."""

import hashlib

from millstream_server.runtime.system.gil import in_slices


class PartDigests:
    """The MD5 digests of an upload's parts. Hashing releases the GIL."""

    def __init__(self, part_bytes: int) -> None:
        self.part_bytes = part_bytes
        self._parts = [hashlib.md5(usedforsecurity=False)]
        self._free_bytes = part_bytes

    def add(self, data: bytes | memoryview) -> None:
        """Hash the next bytes of the object."""
        rest = memoryview(data)
        while rest:
            if not self._free_bytes:
                self._parts.append(hashlib.md5(usedforsecurity=False))
                self._free_bytes = self.part_bytes
            piece, rest = rest[: self._free_bytes], rest[self._free_bytes :]
            for view in in_slices(piece):
                self._parts[-1].update(view)
            self._free_bytes -= len(piece)

    def etag(self) -> str:
        """Return the ETag without quotes."""
        if len(self._parts) == 1:
            return self._parts[0].hexdigest()
        digests = b"".join(part.digest() for part in self._parts)
        return f"{hashlib.md5(digests, usedforsecurity=False).hexdigest()}-{len(self._parts)}"
