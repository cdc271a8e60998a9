"""The Raft log on disk. It is synced before this node sends anything that others may rely on.

``append`` only collects entries. ``sync`` writes and fdatasyncs all of them together; it is called
before every message and before the commit index rises. So one fdatasync covers all entries that
were waiting (group commit).

Any I/O error stops the process: after a failed fdatasync the pages are marked clean, and a retry
would report success for data that is not on the disk (ATC'20).
"""

import os.path

from millstream_raft.directory_errors import DirectoryDamaged
from millstream_raft.interfaces import FailStop, File, Files
from millstream_raft.raft_messages import FIRST_ENTRY, LogEntry
from millstream_raft.rules import ALL_RULES, RaftRule
from millstream_raft.storage.checked_file import read_from_disk, replace_file
from millstream_raft.storage.journal_format import (
    JournalMark,
    decode_file,
    encode_file,
    encode_record,
)

FILE_NAME = "journal"
_EMPTY_BYTES = len(encode_file([FIRST_ENTRY]))
#: The mark of a journal that has just been formatted.
EMPTY_MARK = JournalMark(FIRST_ENTRY.index, _EMPTY_BYTES, _EMPTY_BYTES)


class Journal:
    """The log entries since the last snapshot. After a snapshot, the first two entries are the last
    two that the snapshot covers."""

    def __init__(
        self,
        directory: str,
        files: Files,
        fail_stop: FailStop,
        rules: frozenset[RaftRule] = ALL_RULES,
        mark: JournalMark | None = None,
    ) -> None:
        """Load the file as invariant 34 (recovery) requires: sync it, drop its cached pages, then
        read it. ``mark`` is the last synced length stored in the vote file. Raises
        DirectoryDamaged, NewerFormat or OSError."""
        self._path = os.path.join(directory, FILE_NAME)
        self._files = files
        self._fail_stop = fail_stop
        self._rules = rules
        if not files.exists(self._path):
            raise DirectoryDamaged(f"{self._path} is missing")
        data = read_from_disk(files, self._path)
        content = decode_file(data, self._path, mark)
        #: Always the same list object, because ``PySyncObjJournal`` keeps a reference to it.
        self.entries: list[LogEntry] = content.entries
        self._file: File = files.open(self._path)
        if content.valid_bytes < len(data):
            self._file.truncate(content.valid_bytes)
            self._file.sync()
        self._unwritten: list[bytes] = []
        self._written_bytes = content.valid_bytes
        self._synced_bytes = content.valid_bytes
        self._whole_bytes = content.whole_bytes
        self._unwritten_bytes = 0
        #: fdatasync calls so far.
        self.syncs = 0

    @property
    def size_bytes(self) -> int:
        """Length of the file after the next ``sync``."""
        return self._written_bytes + self._unwritten_bytes

    @property
    def last_index(self) -> int:
        """Index of the last entry, synced or not."""
        return self.entries[-1].index

    @property
    def mark(self) -> JournalMark:
        """The synced length of the file, and the values that identify the file."""
        return JournalMark(self.entries[0].index, self._whole_bytes, self._synced_bytes)

    def append(self, entry: LogEntry) -> None:
        """Add an entry, unless the log already has it. An entry with a different term at the same
        index truncates the log from that index (Raft §5.3). A duplicate message must not truncate
        it (S1 in ``rules.py``)."""
        offset = entry.index - self.entries[0].index
        if not 0 <= offset <= len(self.entries):
            self._fail_stop(f"entry {entry.index} would leave a gap after entry {self.last_index}")
        if offset < len(self.entries):
            if self.entries[offset].term == entry.term:
                return
            if offset == 0:
                self._fail_stop(f"entry {entry.index} conflicts with the snapshot")
            del self.entries[offset:]
        self.entries.append(entry)
        record = encode_record(entry, self._synced_bytes)
        self._unwritten.append(record)
        self._unwritten_bytes += len(record)

    def truncate_from(self, position: int) -> None:
        """Ignore a request to remove ``entries`` from a position on. PySyncObj makes this request
        for every message, but only ``append`` truncates, and only on a conflict (S1)."""
        if RaftRule.TRUNCATE_ONLY_ON_CONFLICT not in self._rules:
            del self.entries[position:]

    def sync(self) -> None:
        """Write and sync all collected entries. On return every entry is on the disk."""
        if not self._unwritten:
            return
        try:
            self._file.write(self._written_bytes, self._unwritten)
            self._file.sync()
        except OSError as error:
            self._fail_stop(f"cannot write {self._path}: {error}")
        self._written_bytes += self._unwritten_bytes
        self._synced_bytes = self._written_bytes
        self._unwritten.clear()
        self._unwritten_bytes = 0
        self.syncs += 1

    def trim_to(self, position: int) -> None:
        """Drop the entries before a position in ``entries``. A snapshot that covers them must
        already be on disk."""
        if position > 0:
            del self.entries[:position]
            self._rewrite()

    def restart_at(self, previous: LogEntry, last: LogEntry) -> None:
        """Start the log with the last two entries that a snapshot covers. Later entries stay if the
        log agrees with the snapshot (Raft §7, figure 13, step 6), because they may have been
        acknowledged (S6)."""
        tail: list[LogEntry] = []
        offset = last.index - self.entries[0].index
        if (
            RaftRule.KEEP_TAIL_BEHIND_SNAPSHOT in self._rules
            and 0 <= offset < len(self.entries)
            and self.entries[offset].term == last.term
        ):
            tail = self.entries[offset + 1 :]
        self.entries[:] = [previous, last, *tail]
        self._rewrite()

    def clear(self) -> None:
        """Remove all entries except ``FIRST_ENTRY``. The vote file must have ``EMPTY_MARK``."""
        self.entries[:] = [FIRST_ENTRY]
        self._rewrite()

    def close(self) -> None:
        """Sync and close."""
        self.sync()
        self._file.close()

    def _rewrite(self) -> None:
        data = encode_file(self.entries)
        try:
            replace_file(self._files, self._path, [data])
            self._file.close()
            self._file = self._files.open(self._path)
        except OSError as error:
            self._fail_stop(f"cannot rewrite {self._path}: {error}")
        self._written_bytes = self._synced_bytes = self._whole_bytes = len(data)
        self._unwritten.clear()
        self._unwritten_bytes = 0
        self.syncs += 1
