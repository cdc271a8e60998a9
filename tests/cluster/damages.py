"""Corrupts files in a broker's log directory, for every kind of file and every kind of
corruption."""

import os
import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from millstream_server.runtime.system.production import SystemFiles
from millstream_server.storage.segment.scan import CorruptSegmentError, scan_batches

BLOCK_BYTES = 4096
Change = Callable[[bytearray, random.Random], None]


def flip(content: bytearray, chance: random.Random) -> None:
    """Flip one bit."""
    content[chance.randrange(len(content))] ^= 1 << chance.randrange(8)


def zero(content: bytearray, chance: random.Random) -> None:
    """Zero a block of 4 KiB, or half of a smaller file."""
    block = min(BLOCK_BYTES, max(1, len(content) // 2))
    start = chance.randrange(-(-len(content) // block)) * block
    end = min(start + block, len(content))
    content[start:end] = bytes(end - start)


def swap(content: bytearray, chance: random.Random) -> None:
    """Swap two blocks."""
    block = min(BLOCK_BYTES, max(1, len(content) // 2))
    one, two = chance.sample(range(max(2, len(content) // block)), 2)
    first, second = slice(one * block, (one + 1) * block), slice(two * block, (two + 1) * block)
    content[first], content[second] = content[second], content[first]


def lose_middle(content: bytearray, chance: random.Random) -> None:
    """Remove bytes from the middle."""
    start = chance.randrange(1, max(2, len(content) - 1))
    del content[start : start + chance.randint(1, max(1, (len(content) - start) // 2))]


CHANGES: dict[str, Change] = {
    "flip": flip,
    "zero": zero,
    "swap": swap,
    "lose-middle": lose_middle,
}
# Patterns of files in the folder of a log, and at the top of the directory.
LOG_FILES = {
    "segment": "*.log",
    "offset-index": "*.index",
    "time-index": "*.timeindex",
    "producers": "*.producers",
}
TOP_FILES = {
    "points": "log-points",
    "epochs": "log-epochs",
    "node-epoch": "node-epoch",
    "clean-shutdown": "clean-shutdown",
    "identity": "identity",
}


@dataclass(frozen=True, slots=True)
class Damage:
    """One kind of corruption, applied to one kind of file."""

    file: str
    change: str

    def __str__(self) -> str:
        return f"{self.file}/{self.change}"

    def inflict(self, folder: Path, chance: random.Random) -> Path | None:
        """Corrupt a file of this kind in a folder, in place. Returns the file, or None if no file
        can be corrupted in this way."""
        pattern = LOG_FILES.get(self.file) or TOP_FILES[self.file]
        paths = [path for path in sorted(folder.glob(pattern)) if path.stat().st_size > 1]
        chance.shuffle(paths)
        for path in paths:
            before = path.read_bytes()
            content = bytearray(before)
            for _ in range(10):
                CHANGES[self.change](content, chance)
                if content != before:
                    _overwrite(path, bytes(content))
                    return path
        return None


def _overwrite(path: Path, content: bytes) -> None:
    """Overwrite the file in place, because a broker may have it open."""
    with open(path, "r+b") as file:
        file.write(content)
        file.truncate()
        file.flush()
        os.fsync(file.fileno())


def log_folder(data_folder: Path, topic_id: bytes, partition: int) -> Path:
    """The folder of a partition's log on a broker."""
    return data_folder / "data" / "log" / f"{topic_id.hex()}-{partition}"


def damaged_folders(data_folder: Path) -> list[Path]:
    """The logs that a broker set aside because it found corruption in them."""
    return sorted((data_folder / "data" / "log").glob("*.damaged"))


def is_sound(folder: Path) -> bool:
    """True if a log has no corrupt byte and no missing offset. A log that is being written may
    briefly fail this check."""
    next_offset: int | None = None
    try:
        paths = sorted(folder.glob("*.log"))
        for path in paths:
            for base_offset, end_offset in _batches(path):
                if next_offset not in (None, base_offset):
                    return False
                next_offset = end_offset
    except CorruptSegmentError, FileNotFoundError:
        return False
    return bool(paths)


def _batches(path: Path) -> Iterator[tuple[int, int]]:
    file = SystemFiles().open(str(path), read_only=True)
    try:
        for placed in scan_batches(file, 0, file.size()):
            yield placed.header.base_offset, placed.header.next_offset
    finally:
        file.close()
