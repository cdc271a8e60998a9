"""Stores positions in SQLite, and lets only one process ship a log to a topic.

``positions.db`` has one row for each destination and live file, with a ``RotatedLogState`` as
JSON. The table ``journal`` has journalctl's last cursor for each destination, and ``journal_boots``
has the cursors of each boot, separated by spaces. Both are created on first use. The format's
version is SQLite's ``user_version``.
"""

import fcntl
import json
import os
import sqlite3
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from hashlib import blake2b
from pathlib import Path

import msgspec

from millstream_server.cli.invocation.failures import CommandError
from millstream_server.shipper.files.positions import RotatedLogState

_VERSION = 1
_SCHEMA = f"""
BEGIN IMMEDIATE;
CREATE TABLE IF NOT EXISTS logs (
    destination TEXT, path BLOB, state TEXT NOT NULL, PRIMARY KEY (destination, path)
);
PRAGMA user_version = {_VERSION};
COMMIT;
"""
_JOURNAL_SCHEMA = (
    "CREATE TABLE IF NOT EXISTS journal (destination TEXT PRIMARY KEY, cursor TEXT NOT NULL)"
)
_BOOTS_SCHEMA = """
CREATE TABLE IF NOT EXISTS journal_boots (
    destination TEXT, boot TEXT, cursors TEXT NOT NULL, PRIMARY KEY (destination, boot)
)"""
# The name of the journal's lock. Those of the logs are absolute paths.
_JOURNAL = "journal"
_BUSY_S = 60


def unidentified(topic: str) -> str:
    """Return the destination that stands for a topic until the cluster has reported its ID."""
    return f"{topic}/"


class PositionStore:
    """The positions for one topic of one cluster. Every method raises CommandError."""

    def __init__(self, folder: Path, destination: str, *, read_only: bool = False) -> None:
        self._path = path = folder / "positions.db"
        self.destination = destination
        self._locks: int | None = None
        self._proposal: str | None = None
        with self._explained():
            if not read_only:
                folder.mkdir(0o700, parents=True, exist_ok=True)
                self._locks = os.open(folder / "positions.lock", os.O_RDWR | os.O_CREAT, 0o600)
            is_empty = read_only and not path.exists()
            self._database = sqlite3.connect(":memory:" if is_empty else path, timeout=_BUSY_S)
            (version,) = self._database.execute("PRAGMA user_version").fetchone()
            if version == 0:
                self._database.executescript(_SCHEMA)
        if version > _VERSION:
            self.close()
            raise CommandError(
                f"{path} was written by a newer Millstream (format {version}): upgrade, or pass "
                "another --state-dir"
            )

    def close(self) -> None:
        """Close the database, and release the locks."""
        self._database.close()
        if self._locks is not None:
            os.close(self._locks)

    def assume_last_destination(self) -> None:
        """Replace an unidentified destination by the last one that had its topic name, if any."""
        with self._explained():
            rows = self._database.execute(
                "SELECT destination FROM logs WHERE instr(destination, ?) = 1 "
                "ORDER BY rowid DESC LIMIT 1",
                (self.destination,),
            ).fetchall()
        if rows:
            self.destination = rows[0][0]

    def switch_to(self, destination: str) -> None:
        """Release the locks, and continue with the destination that the cluster has reported. It
        inherits the positions of the runs that never reached the cluster."""
        self.destination = destination
        if self._locks is None:
            return
        provisional = self._provisional
        with self._explained(), self._database as database:
            fcntl.lockf(self._locks, fcntl.LOCK_UN)
            database.execute(
                "UPDATE OR IGNORE logs SET destination = ? WHERE destination = ?",
                (destination, provisional),
            )
            database.execute("DELETE FROM logs WHERE destination = ?", (provisional,))

    def load_all(self) -> dict[str, RotatedLogState]:
        """Return the state of every log, by the path of its live file."""
        with self._explained():
            rows = self._database.execute(
                "SELECT path, state FROM logs WHERE destination = ?", (self.destination,)
            )
            return {os.fsdecode(path): _decode(state) for path, state in rows.fetchall()}

    def acquire(self, path: str) -> RotatedLogState | None:
        """Lock a log and return its state, or return None if another process has the lock."""
        with self._explained():
            if not self._try_lock(path):
                return None
            rows = self._database.execute(
                "SELECT state FROM logs WHERE destination = ? AND path = ?", self._key(path)
            ).fetchall()
            return _decode(rows[0][0]) if rows else RotatedLogState()

    def save(self, states: Mapping[str, RotatedLogState | None]) -> None:
        """Store states in one transaction. None deletes a log's state and releases its lock."""
        if self._locks is None:
            return
        with self._explained(), self._database as database:
            for path, state in states.items():
                key = self._key(path)
                if state is None:
                    database.execute("DELETE FROM logs WHERE destination = ? AND path = ?", key)
                    self._lock(path, fcntl.LOCK_UN)
                else:
                    # Unlike msgspec, json can encode a path that is not valid UTF-8.
                    text = json.dumps(msgspec.to_builtins(state))
                    database.execute("REPLACE INTO logs VALUES (?, ?, ?)", (*key, text))

    def propose_cursor(self, cursor: str) -> None:
        """Store where the journal begins for a destination that turns out to have no cursor. The
        first proposal applies, even if its run never reached the cluster. It may list the cursors
        of several boots, separated by spaces."""
        self._proposal = cursor
        if self._locks is not None:
            with self._explained(), self._database as database:
                database.execute(_JOURNAL_SCHEMA)
                row = (self._provisional, cursor)
                database.execute("INSERT OR IGNORE INTO journal VALUES (?, ?)", row)

    def acquire_cursor(self) -> str | None:
        """Lock the journal and return its cursor, which is empty at first. Returns None if another
        process has the lock."""
        with self._explained(), self._database as database:
            if not self._try_lock(_JOURNAL):
                return None
            cursors = {}
            if self._has_table("journal"):
                cursors = dict(database.execute("SELECT destination, cursor FROM journal"))
        proposal = "" if self._proposal is None else cursors.get(self._provisional, self._proposal)
        cursor: str = cursors.get(self.destination, proposal)
        if self._proposal is not None:
            self.save_cursor(cursor, {})
        return cursor

    def load_boot_cursors(self) -> list[str]:
        """Return the cursors of all boots. Those of one boot keep their order."""
        with self._explained():
            if not self._has_table("journal_boots"):
                return []
            rows = self._database.execute(
                "SELECT cursors FROM journal_boots WHERE destination = ?", (self.destination,)
            )
            return [cursor for (cursors,) in rows.fetchall() for cursor in cursors.split()]

    def save_cursor(self, cursor: str, boots: Mapping[str, Sequence[str]]) -> None:
        """Store the journal's last cursor and the cursors of some boots in one transaction, which
        also deletes any proposal. An empty cursor deletes the cursors of all boots."""
        if self._locks is not None:
            with self._explained(), self._database as database:
                database.execute(_JOURNAL_SCHEMA)
                database.execute(_BOOTS_SCHEMA)
                database.execute("DELETE FROM journal WHERE destination = ?", (self._provisional,))
                database.execute("REPLACE INTO journal VALUES (?, ?)", (self.destination, cursor))
                if not cursor:
                    query = "DELETE FROM journal_boots WHERE destination = ?"
                    database.execute(query, (self.destination,))
                rows = [(self.destination, boot, " ".join(boots[boot])) for boot in boots]
                database.executemany("REPLACE INTO journal_boots VALUES (?, ?, ?)", rows)

    @property
    def _provisional(self) -> str:
        return unidentified(self.destination.partition("/")[0])

    def _has_table(self, name: str) -> bool:
        query = "SELECT 1 FROM sqlite_master WHERE name = ?"
        return bool(self._database.execute(query, (name,)).fetchall())

    def _try_lock(self, name: str) -> bool:
        try:
            self._lock(name, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError, PermissionError:
            return False
        return True

    def _key(self, path: str) -> tuple[str, bytes]:
        return self.destination, os.fsencode(path)

    def _lock(self, path: str, operation: int) -> None:
        """Lock one byte for each log, so that thousands of locks need only one descriptor."""
        if self._locks is not None:
            digest = blake2b(os.fsencode(self.destination + path), digest_size=7).digest()
            fcntl.lockf(self._locks, operation, 1, int.from_bytes(digest))

    @contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except (OSError, sqlite3.OperationalError) as error:
            reason = getattr(error, "strerror", None) or error
            raise CommandError(
                f"cannot store positions in {self._path}: {reason}; choose a writable folder with "
                "--state-dir"
            ) from error
        except (sqlite3.DatabaseError, ValueError, msgspec.ValidationError) as error:
            raise CommandError(
                f"{self._path} is corrupt ({error}); delete it to send everything from the start"
            ) from error


def _decode(text: str) -> RotatedLogState:
    return msgspec.convert(json.loads(text), RotatedLogState)
