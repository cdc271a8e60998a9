"""Finds the sealed files of running brokers and their copies in progress, and corrupts files."""

from pathlib import Path
from random import Random

from tests.checker.clients.notes import Key
from tools.campaigns.faults import scrapes
from tools.campaigns.faults.world import SEALED_TOPICS, World

# Every copy includes the Parquet file, and only a catch-up copies the outline.
SUFFIXES = (".parquet", ".parquet", ".search", ".outline")


def partitions_in_progress(world: World, broker: str) -> list[Key]:
    """Return the partitions for which a broker is writing a sealed segment. A follower is usually
    copying it."""
    return [key for key in _sealed_partitions(world) if _files(world, broker, key, "*.parquet.tmp")]


def sealed_files(world: World, broker: str, suffix: str) -> dict[Path, Key]:
    """Return a broker's sealed files of one kind, with their partitions."""
    return {
        path: key
        for key in _sealed_partitions(world)
        for path in _files(world, broker, key, f"*{suffix}")
    }


def led_files(world: World, broker: str, files: dict[Path, Key], in_sync_min: int) -> list[Path]:
    """Select the files of the partitions that a broker leads with a large enough ISR."""
    leads = scrapes.leads([world.cluster.node(broker)], scrapes.PATIENT_S) if files else {}
    return sorted(
        path for path, key in files.items() if key in leads and leads[key].in_sync >= in_sync_min
    )


def flip_bit(path: Path, random: Random) -> bool:
    """Flip one bit of a file. Return False if its broker has removed it."""
    try:
        with open(path, "r+b") as file:
            content = file.read()
            if not content:
                return False
            position = random.randrange(len(content))
            file.seek(position)
            file.write(bytes([content[position] ^ (1 << random.randrange(8))]))
    except FileNotFoundError:
        return False
    return True


def endangers_records(corrupt_file: Path | None) -> bool:
    """Return True until the broker has set a corrupt file aside. An index holds no records."""
    return corrupt_file is not None and corrupt_file.suffix != ".search" and corrupt_file.exists()


def _sealed_partitions(world: World) -> list[Key]:
    return [
        (topic, number) for topic in SEALED_TOPICS for number in range(world.topics.get(topic, 0))
    ]


def _files(world: World, broker: str, key: Key, pattern: str) -> list[Path]:
    topic, number = key
    folder = world.data_folders()[broker] / "log" / f"{world.ids[topic].hex()}-{number}"
    try:
        return list(folder.glob(pattern))
    except OSError:  # The broker has removed the folder, or its disk is failing.
        return []
