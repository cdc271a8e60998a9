"""A file of the simulated disk: its page cache, its durable content and its dirty pages."""

from random import Random

PAGE_BYTES = 4096


class Inode:
    """A file's cached and durable content, and the pages that were written but not synced."""

    def __init__(self) -> None:
        self.cached = bytearray()
        self.durable = bytearray()
        self.dirty: set[int] = set()
        # True if the file's size has changed since the last sync.
        self.size_dirty = False
        # The end of the preallocated blocks. They survive a power failure, as real ones may.
        self.allocated = 0

    def touch(self, start: int, end: int) -> None:
        """Mark the pages of [start, end) as dirty."""
        self.dirty.update(range(start // PAGE_BYTES, -(-end // PAGE_BYTES)))
        self.size_dirty = True

    def flush(self) -> None:
        """Write the size and the dirty pages to the disk. Clean pages are skipped."""
        size = len(self.cached)
        self.durable = self.durable[:size] + bytes(max(0, size - len(self.durable)))
        for page in self.dirty:
            start, end = page * PAGE_BYTES, (page + 1) * PAGE_BYTES
            self.durable[start:end] = self.cached[start:end]
        self.clean()

    def clean(self) -> None:
        """Mark all pages as clean."""
        self.dirty.clear()
        self.size_dirty = False

    def lose_power(self, random: Random, keep: float) -> None:
        """Keep each dirty page with probability ``keep``. The resulting size is between the old and
        the new size, and covers the kept pages."""
        kept = [page for page in sorted(self.dirty) if random.random() < keep]
        size = len(self.durable)
        if self.size_dirty and random.random() < keep:
            low, high = sorted((size, len(self.cached)))
            size = random.choice((low, high, random.randint(low, high)))
        for page in kept:
            size = max(size, min(len(self.cached), (page + 1) * PAGE_BYTES))
        image = bytearray(size)
        image[: min(size, len(self.durable))] = self.durable[:size]
        for page in kept:
            start, end = page * PAGE_BYTES, min((page + 1) * PAGE_BYTES, len(self.cached))
            image[start:end] = self.cached[start:end]
        self.durable = image[:size]
        self.cached = bytearray(self.durable)
        self.clean()
