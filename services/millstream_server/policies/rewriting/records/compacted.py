"""The records of a task for a compacted topic. No I/O.

A masked key would merge the values of different keys, so a mask rejects such a record instead. It
never rejects a tombstone, which is the only way to remove a key that is already stored.
"""

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.masking.columns import MaskedRows
from millstream_server.logs.masking.records import RawRecord, RecordMask, record_mask
from millstream_server.logs.masking.replacements import FILLER
from millstream_server.logs.masking.rule import COMPACTED_KEY_PART, MaskRule
from millstream_server.policies.rewriting.records.typed import TypedRecords


class CompactedRecords(TypedRecords):
    """Implements ``TaskRecords``."""

    def has_value(self, row: int) -> bool:
        """False for a tombstone."""
        return self._sent[row].value is not None

    def mask(self, rule: MaskRule, is_selected: Booleans, *, reads_schemas: bool) -> MaskedRows:
        """Mask the values and the headers of some rows, and report the keys that would change."""
        before = self._masked.copy()
        found = super().mask(rule, is_selected, reads_schemas=reads_schemas)
        for row, (old, new) in enumerate(zip(before, self._masked, strict=True)):
            if old == new and row not in found.binary_parts:
                continue
            stored = new._replace(key=old.key)
            if not self.has_value(row):
                if found.binary_parts.pop(row, None):
                    stored = self._without_binary_secrets(record_mask(rule, self.parsers), stored)
            elif new.key != old.key:
                found.binary_parts[row] = COMPACTED_KEY_PART
            self._masked[row] = stored
            found.is_changed[row] = stored != old
        return found

    def _without_binary_secrets(self, mask: RecordMask, tombstone: RawRecord) -> RawRecord:
        """Overwrite each header for which another record would be rejected."""
        headers = []
        for name, value in tombstone.headers:
            has_secret = False
            if value:
                _, masked = mask.masked_header(name, value, may_grow=True)
                _, has_secret = mask.stored_header(
                    name, value, masked, is_log_topic=self._is_log_topic
                )
            headers.append((name, FILLER * len(value or b"") if has_secret else value))
        return tombstone._replace(headers=headers)
