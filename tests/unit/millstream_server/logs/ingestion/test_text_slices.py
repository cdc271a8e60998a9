"""The entries of an upload do not depend on where its slices end."""

from zoneinfo import ZoneInfo

import pytest

from millstream_server.logs.entries.reader import EntryReader
from millstream_server.logs.ingestion.text.slices import convert_slice

NOW_MS = 1_800_000_000_000
TEXT = """2026-01-01 10:00:00 ERROR café closed
Traceback (most recent call last):
  File "cart.py", line 3, in pay
KeyError: 7
{"log":"paid\\n","stream":"stdout","time":"2026-01-01T09:00:01Z"}
2026-01-01 10:00:02 INFO unfinished"""


def entries_of(*slices):
    reader, entries = EntryReader(ZoneInfo("Europe/Berlin")), []
    for number, text in enumerate(slices, 1):
        converted = convert_slice(reader, text, number == len(slices), NOW_MS)
        reader = converted.reader
        for headers, values, times in converted.runs:
            entries += [(headers, *entry) for entry in zip(values, times, strict=True)]
    return entries


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_an_entry_continues_in_the_next_slice(encoding):
    text = TEXT.encode(encoding)
    whole = entries_of(text)
    assert len(whole) == 3
    for end in range(len(text)):
        assert entries_of(text[:end], text[end:]) == whole
