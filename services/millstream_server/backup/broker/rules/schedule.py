"""Decides when the continuous backup takes a point."""

from millstream_metadata.backup_state import BackupState
from millstream_protocol.v1.backup_metadata_pb2 import BackupCommit

# The interval between the end of a restore and the first complete point.
_RESTORED_INTERVAL_MS = 10_000


class RoundSchedule:
    """Uses the monotonic clock, so that a jump of the wall clock cannot postpone a round."""

    def __init__(self, interval_ms: int, now_ms: int) -> None:
        """With an interval of 0, only erasures start rounds."""
        self._interval_ms = interval_ms
        self._due_ms = now_ms + interval_ms
        #: The newest commit.
        self.commit: BackupCommit | None = None

    def observe(self, commit: BackupCommit | None, *, wall_ms: int, now_ms: int) -> None:
        """Schedule the successor of a new commit, which another broker may have taken."""
        if commit and commit != self.commit:
            age_ms = max(0, wall_ms - commit.cut_ms)
            self._due_ms = now_ms + self._interval_ms - age_ms
        self.commit = commit

    def is_due(self, state: BackupState, *, awaits_import: bool, wall_ms: int, now_ms: int) -> bool:
        """Return True if a round must begin. ``awaits_import`` is True while the cluster lacks the
        backup that ``restore.from`` names."""
        commit = self.commit
        erasures = state.pending_erasures()
        if commit and any(not e.is_backup_clean and e.number > commit.erasure for e in erasures):
            return True
        if awaits_import:
            return False  # An empty backup could be mistaken for the one to restore.
        if not self._interval_ms:
            return False
        return now_ms >= self._due_ms or self._is_due_after_restore(state, wall_ms)

    def _is_due_after_restore(self, state: BackupState, wall_ms: int) -> bool:
        if state.origin is None or state.is_importing or state.sources:
            return False
        commit = self.commit or BackupCommit()
        age_ms = wall_ms - commit.cut_ms
        return commit.complete_ms <= state.origin.time_ms and age_ms >= _RESTORED_INTERVAL_MS
