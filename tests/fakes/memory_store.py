"""An object store in memory, with faults. It uses no threads, so it runs in virtual time."""

import asyncio
import contextlib
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from random import Random

from millstream_server.archive.store.errors import MissingObjectError, StoreError, StoreErrorCause
from millstream_server.archive.store.interface import TIMEOUT_MS, ListedObject, ObjectStore
from tests.fakes.manual_clock import ManualClock


class MemoryBucket:
    """The objects, which the stores of several nodes share."""

    def __init__(self, clock=None) -> None:
        self.clock = clock or ManualClock()
        self.objects: dict[str, bytes] = {}
        self.modified_ms: dict[str, int] = {}
        # These objects are in a storage class that needs a restore before reading.
        self.cold_keys: set[str] = set()
        # A retention period protects these objects from deletion.
        self.locked_keys: set[str] = set()
        # Called with the operation and the key, just before a put or a delete takes effect.
        self.observers: list[Callable[[str, str], None]] = []

    def put(self, key: str, data: bytes) -> None:
        for observer in self.observers:
            observer("put", key)
        self.objects[key] = data
        self.modified_ms[key] = self.clock.wall_ms()

    def get(self, key: str) -> bytes:
        if key not in self.objects:
            raise MissingObjectError
        if key in self.cold_keys:
            raise StoreError(StoreErrorCause.COLD, "the object is in a cold storage class")
        return self.objects[key]

    def delete(self, key: str) -> None:
        if key in self.locked_keys:
            raise StoreError(StoreErrorCause.LOCKED, "the object is locked")
        if key in self.objects:
            for observer in self.observers:
                observer("delete", key)
            del self.objects[key]
            self.modified_ms.pop(key, None)

    def listing(self, folder: str) -> list[ListedObject]:
        return [
            ListedObject(key, len(self.objects[key]), self.modified_ms.get(key, 0))
            for key in sorted(self.objects)
            if not folder or key.startswith(f"{folder}/")
        ]


@dataclass
class Faults:
    """Random faults. Each float is the probability for one request, or one key of a deletion."""

    down: bool = False
    delay_ms: tuple[int, int] = (0, 0)
    fail: float = 0.0
    # The request takes effect, and then fails.
    lose_response: float = 0.0
    # The request runs into its deadline.
    hang: float = 0.0
    # The request fails, and takes effect up to ``late_ms`` later.
    late: float = 0.0
    late_ms: int = 1_000


@dataclass
class Hold:
    """Stops a request before it takes effect."""

    reached: asyncio.Event = field(default_factory=asyncio.Event)
    released: asyncio.Event = field(default_factory=asyncio.Event)

    def release(self) -> None:
        self.released.set()


class MemoryStore(ObjectStore):
    """One node's connection to a bucket. The operations are put, get, head, list and delete."""

    def __init__(
        self,
        bucket: MemoryBucket | None = None,
        random: Random | None = None,
        timeout_ms: int = TIMEOUT_MS,
    ) -> None:
        super().__init__("memory://archive", timeout_ms)
        self.bucket = bucket or MemoryBucket()
        self.faults = Faults()
        self.requests: list[tuple[str, str]] = []
        self._random = random or Random(0)
        self._failures: list[tuple[str, str, tuple[StoreErrorCause, bool]]] = []
        self._holds: list[tuple[str, str, Hold]] = []

    def fail_next(
        self,
        operation: str,
        containing: str = "",
        cause: StoreErrorCause = StoreErrorCause.UNREACHABLE,
        applied: bool = False,
    ) -> None:
        """Fail the next request whose key contains a text. With ``applied``, it takes effect."""
        self._failures.append((operation, containing, (cause, applied)))

    def hold(self, operation: str, containing: str = "") -> Hold:
        """Hold the next request whose key contains a text."""
        hold = Hold()
        self._holds.append((operation, containing, hold))
        return hold

    async def close(self) -> None:
        pass

    async def _write(self, key, source):
        data = b"".join(iter(source.reader(), b""))
        await self._call("put", key, partial(self.bucket.put, data=data))

    async def _read(self, key):
        return await self._call("get", key, self.bucket.get)

    async def _read_range(self, key, position, length):
        data = await self._call("get", key, self.bucket.get)
        return memoryview(data)[position : position + length]

    async def _size(self, key):
        return len(await self._call("head", key, self.bucket.get))

    async def _pages(self, folder, start_after):
        listing = await self._call("list", folder, self.bucket.listing)
        yield [listed for listed in listing if listed.key > start_after]

    async def _folders(self, folder):
        listing = await self._call("list", folder, self.bucket.listing)
        paths = [listed.key.removeprefix(f"{folder}/") for listed in listing]
        return list({path.partition("/")[0] for path in paths if "/" in path})

    async def _delete(self, keys):
        await self._travel()
        errors = {}
        for key in keys:
            try:
                await self._apply("delete", key, self.bucket.delete)
            except StoreError as error:
                errors[key] = error
        return errors

    async def _call(self, operation, key, effect):
        await self._travel()
        return await self._apply(operation, key, effect)

    async def _travel(self):
        await asyncio.sleep(self._random.randint(*self.faults.delay_ms) / 1000)
        if self._happens(self.faults.hang):
            await asyncio.Event().wait()

    async def _apply(self, operation, key, effect):
        self.requests.append((operation, key))
        if hold := _take(self._holds, operation, key):
            hold.reached.set()
            await hold.released.wait()
        faults, cause = self.faults, StoreErrorCause.UNREACHABLE

        def apply_unseen():
            with contextlib.suppress(MissingObjectError):
                effect(key)

        if failure := _take(self._failures, operation, key):
            cause, applied = failure
            if applied:
                apply_unseen()
        elif faults.down or self._happens(faults.fail):
            pass
        elif self._happens(faults.lose_response):
            apply_unseen()
        elif self._happens(faults.late):
            delay_s = self._random.randint(0, faults.late_ms) / 1000
            asyncio.get_running_loop().call_later(delay_s, apply_unseen)
        else:
            return effect(key)
        raise StoreError(cause, f"injected fault ({cause.name.lower()})")

    def _happens(self, probability: float) -> bool:
        return probability > 0 and self._random.random() < probability


def _take(script, operation, key):
    """Remove the first step that matches a request, and return its value."""
    for index, (wanted, containing, value) in enumerate(script):
        if wanted == operation and containing in key:
            del script[index]
            return value
    return None
