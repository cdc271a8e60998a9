"""Real journal files in a folder, and a ``journalctl`` on the PATH that reads only those."""

import os
import shlex
import subprocess

from tests.programs import installed

#: The time of the first entry. Each further entry is a tenth of a second later.
START_MS = 1_767_600_000_000
# See https://systemd.io/JOURNAL_FILE_FORMAT/.
_SEQUENCE_OFFSET = 72
_LAST_NUMBER_OFFSET = 160


class JournalFolder:
    def __init__(self, root, monkeypatch):
        self._writer = installed("/lib/systemd/systemd-journal-remote", "systemd-journal-remote")
        self.folder, self.program = root / "journal", root / "bin" / "journalctl"
        real = [installed("journalctl", "systemd"), "--directory", str(self.folder)]
        self.command = f'{shlex.join(real)} "$@"'
        self.folder.mkdir()
        self.program.parent.mkdir()
        self.replace_program(f"exec {self.command}")
        monkeypatch.setenv("PATH", str(self.program.parent), prepend=os.pathsep)
        self.boot, self.time_ms = 1, START_MS
        #: None stands for the number of the entry.
        self.uptime_us = None
        self._count = 0

    def replace_program(self, script):
        self.program.write_text(f"#!/bin/sh\n{script}\n")
        self.program.chmod(0o755)

    def printed(self):
        """Return the lines of ``journalctl --output=json``."""
        return subprocess.check_output([self.program, "--merge", "--output=json"]).splitlines()

    def write(self, *entries, append_to=None):
        """Add or extend a file, and return its path. An entry is a message, or a dictionary of
        fields in which a list stands for a repeated field."""
        exported = b"".join(map(self._export, entries))
        path = append_to or self.folder.with_name(f"{self._count}.journal")
        self._append(path, exported)
        return path.rename(self.folder / path.name)

    def log(self, name, *entries):
        """Like ``write``, but number the entries of all files with one counter, like journald."""
        path = self.folder / f"{name}.journal"
        self._set_next_number(path, self._count + 1)
        return self.write(*entries, append_to=path)

    def move(self, path, *entries, first_number):
        """Replace a file with the latest entries by one that gives them other numbers."""
        self._count -= len(entries)
        self.time_ms -= 100 * len(entries)
        moved = self.folder.with_name("moved.journal")
        self._set_next_number(moved, first_number)
        moved = self.write(*entries, append_to=moved)
        path.unlink()
        return moved

    def set_sequence(self, path, sequence):
        """Replace the random id of a file's sequence, so that stored cursors can name it."""
        with path.open("r+b") as file:
            file.seek(_SEQUENCE_OFFSET)
            file.write(sequence.to_bytes(16, "big"))

    def _set_next_number(self, path, number):
        if not path.exists():
            self._append(path, b"")
        with path.open("r+b") as file:
            file.seek(_LAST_NUMBER_OFFSET)
            file.write((number - 1).to_bytes(8, "little"))

    def _append(self, path, exported):
        command = [self._writer, "--split-mode=none", "--output", path, "-"]
        subprocess.run(command, input=exported, capture_output=True, check=True)

    def _export(self, entry):
        """See https://systemd.io/JOURNAL_EXPORT_FORMATS/."""
        self._count += 1
        fields = entry if isinstance(entry, dict) else {"MESSAGE": entry}
        uptime_us = self._count if self.uptime_us is None else self.uptime_us
        text = f"__REALTIME_TIMESTAMP={self.time_ms}000\n__MONOTONIC_TIMESTAMP={uptime_us}\n"
        boot = "" if self.boot is None or "_BOOT_ID" in fields else f"_BOOT_ID={self.boot:032x}\n"
        exported = f"{text}{boot}".encode()
        self.time_ms += 100
        for name, values in fields.items():
            for value in values if isinstance(values, list) else [values]:
                data = value if isinstance(value, bytes) else str(value).encode()
                exported += b"%s\n%s%s\n" % (name.encode(), len(data).to_bytes(8, "little"), data)
        return exported + b"\n"
