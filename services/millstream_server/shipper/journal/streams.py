"""Parses the output of a running journalctl, and reports its problems."""

from collections.abc import Iterator

from millstream_server.shipper.delivery.report import ShipReport
from millstream_server.shipper.journal.entries import JournalEntry, parse_entry
from millstream_server.shipper.journal.journalctl import JournalStream
from millstream_server.shipper.journal.printed_lines import BINARY_BYTES_MAX

# While entries keep arriving, each read collects them for this long.
_COLLECT_S = 0.02
_TRUNCATED = (
    f"the binary fields of a journal entry are truncated after {BINARY_BYTES_MAX >> 20} MiB, and "
    "then end with a note; the journal keeps them in full"
)


def read_entries(
    stream: JournalStream, report: ShipReport, *, wait: bool = True
) -> Iterator[tuple[JournalEntry | None, int]]:
    """Yield the new entries, each with its printed size. None stands for a corrupt line."""
    lines, messages = stream.read(_COLLECT_S if wait else 0)
    for message in messages:
        report.warn(f"journalctl: {message}")
    if stream.has_truncated:
        report.warn(_TRUNCATED)
    for line in lines:
        try:
            entry = parse_entry(line)
        except ValueError as error:
            report.gap(f"cannot parse an entry of journalctl ({error})", is_certain=True)
            entry = None
        yield entry, len(line)
