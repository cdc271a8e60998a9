"""The keys of revocations, and the table in which a worker remembers them. It does no I/O.

A key is the JSON array ``["id", TASK_ID]`` or ``["stamp", HEADER, VALUE]``.
"""

import hashlib
from collections.abc import Iterable, Mapping
from typing import Any

from celery.utils.functional import maybe_list
from kombu.utils import json

_BY_STAMPS = "revoke_by_stamped_headers"
#: The remote-control commands that revoke tasks.
COMMANDS = ("revoke", "terminate", _BY_STAMPS)

# An entry is the digest of a key, followed by the time of the revocation in seconds since 1970.
_DIGEST_BYTES = 12
_TIME_BYTES = 5
_ENTRY_BYTES = _DIGEST_BYTES + _TIME_BYTES
# The table holds about a million entries in 18 MB, which is a tenth of the memory for a dict.
_BUCKETS = 1024
_BUCKET_ENTRIES_MAX = 1024


def keys_of_command(command: str, arguments: Mapping[str, Any]) -> list[bytes]:
    """Return the keys that a remote-control command revokes. Most commands revoke none."""
    if command not in COMMANDS:
        return []
    if command != _BY_STAMPS:
        return [_key("id", task_id) for task_id in _values(arguments.get("task_id"))]
    stamps = arguments.get("headers")
    if isinstance(stamps, Mapping):
        return _stamp_keys(stamps.items())
    # The command line sends ["NAME=VALUE"].
    return _stamp_keys(str(pair).partition("=")[::2] for pair in _values(stamps))


def keys_of_task(task_id: str, stamps: Mapping[str, Any]) -> list[bytes]:
    """Return the keys by which a task can be revoked."""
    return [_key("id", task_id), *_stamp_keys(stamps.items())]


def _stamp_keys(stamps: Iterable[tuple[Any, ...]]) -> list[bytes]:
    return [_key("stamp", name, value) for name, values in stamps for value in _values(values)]


def _values(one_or_many: Any) -> Iterable[Any]:
    return maybe_list(one_or_many) or ()


def _key(*parts: Any) -> bytes:
    text: str = json.dumps(parts, separators=(",", ":"), sort_keys=True)
    return text.encode()


class RevocationTable:
    """The newest revocations. One thread may add while others look up."""

    def __init__(self) -> None:
        self._buckets = [b""] * _BUCKETS
        #: Revocations up to this time may be missing.
        self.forgotten_until_s = 0

    def add(self, key: bytes, time_s: int) -> None:
        """Remember a revocation. A full bucket forgets its oldest one."""
        digest, number = _locate(key)
        bucket = self._buckets[number]
        if len(bucket) == _BUCKET_ENTRIES_MAX * _ENTRY_BYTES:
            self.forget_until(_time_at(bucket, 0))
            bucket = bucket[_ENTRY_BYTES:]
        time = min(max(time_s, 0), 256**_TIME_BYTES - 1).to_bytes(_TIME_BYTES, "big")
        self._buckets[number] = bucket + (digest + time)

    def forget_until(self, time_s: int) -> None:
        """Note that revocations up to this time may be missing."""
        self.forgotten_until_s = max(self.forgotten_until_s, time_s)

    def is_revoked_since(self, key: bytes, time_s: float) -> bool:
        """Return True if the key was revoked at this time or later."""
        digest, number = _locate(key)
        bucket = self._buckets[number]
        start = bucket.rfind(digest)
        return start >= 0 and _time_at(bucket, start) >= time_s


def _locate(key: bytes) -> tuple[bytes, int]:
    """Return the digest of a key, and the number of its bucket."""
    digest = hashlib.blake2b(key, digest_size=_DIGEST_BYTES).digest()
    return digest, int.from_bytes(digest, "big") % _BUCKETS


def _time_at(bucket: bytes, entry_start: int) -> int:
    return int.from_bytes(bucket[entry_start + _DIGEST_BYTES : entry_start + _ENTRY_BYTES], "big")
