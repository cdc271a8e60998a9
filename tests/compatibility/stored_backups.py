"""Stores an erasure, and a separate backup that still has the erased records. That backup is the
folder ``backup`` beside ``data``."""

from pathlib import Path

from millstream import Admin, NewTopic, Producer
from millstream_server.cli.main import main
from tests.cluster.restored import command, committed_values
from tests.sealing import wait_until_sealed
from tests.stored_text import files_with

_SEALED, _PLAIN = _TOPICS = ("erased.sealed", "erased.plain")
_SECRET = "hunter2zqxj"
_LINES = [f"login {number} of {'ann' if number % 4 else _SECRET}" for number in range(21)]


def store_erasure(address: str, folder: Path) -> None:
    """Call this before storing other records, which keeps the separate backup small."""
    with Admin(bootstrap_servers=address) as admin, Producer(bootstrap_servers=address) as producer:
        sealed = NewTopic(_SEALED, 1, configs={"seal.enable": "true"})
        admin.create_topics([sealed, NewTopic(_PLAIN, 1)])
        for topic in _TOPICS:
            for line in _LINES:
                producer.send(topic, line)
    wait_until_sealed(address, _SEALED)
    command(address, "backup", (folder / "backup").as_uri())
    # The command fails, because the separate backup still has the records.
    main(["erase", "erased.*", _SECRET, "--yes", "-b", address])
    check_erased(address)


def check_erased(address: str) -> None:
    """Check that exactly the other records remain, at their offsets."""
    kept = {(0, at): line.encode() for at, line in enumerate(_LINES) if _SECRET not in line}
    for topic in _TOPICS:
        assert committed_values(topic, bootstrap_servers=address) == kept


def check_backups_continue(address: str, folder: Path) -> None:
    """Check that both backups can be updated, which applies the stored erasure."""
    assert files_with(_SECRET, folder / "backup")
    command(address, "backup", (folder / "backup").as_uri())
    assert files_with(_SECRET, folder / "backup") == []
    command(address, "backup")
