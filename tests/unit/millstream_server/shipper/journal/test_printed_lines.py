"""Large binary values are truncated while journalctl prints them."""

import json
import tracemalloc

import pytest

from millstream_server.shipper.journal import printed_lines
from millstream_server.shipper.journal.entries import parse_entry
from millstream_server.shipper.journal.printed_lines import PrintedLines


def note(size):
    return f"[truncated by millstream ship: {size} bytes in total]"


@pytest.mark.parametrize("separators", [(",", ":"), (", ", " : ")])
@pytest.mark.parametrize("step", [1, 7, 10_000])
@pytest.mark.parametrize(
    ("fields", "stored"),
    [
        ({"MESSAGE": [27, 195, 169, 34] * 20, "A": [97]}, {"MESSAGE": '\x1bé"' * 20, "A": "a"}),
        ({"MESSAGE": ["a", [98]]}, {"MESSAGE": "a\nb"}),
        ({"A": [97] * 10}, {"A": "a" * 10}),
        ({"A": [97] * 11}, {"A": "a" * 10 + note(11)}),
        ({"A": [97] * 50, "B": [98] * 3}, {"A": "a" * 10 + note(50), "B": "bbb"}),
        ({"A": [[97] * 8, "x", [98] * 9]}, {"A": ["a" * 8, "x", "bbb" + note(9)]}),
        ({"A": f'\\"{[1] * 50}\\', "B": []}, {"A": f'\\"{[1] * 50}\\', "B": ""}),
    ],
)
def test_only_binary_values_other_than_the_message_are_truncated_however_they_arrive(
    fields, stored, step, separators, monkeypatch
):
    monkeypatch.setattr(printed_lines, "BINARY_BYTES_MAX", 10)
    monkeypatch.setattr(printed_lines, "VALUE_BYTES_MIN", 3)
    entry = fields | {"__CURSOR": "s=1;i=1;b=1;m=1;t=1;x=1", "__REALTIME_TIMESTAMP": "1"}
    output = f"{json.dumps(entry, separators=separators)}\n".encode() * 2
    reader = PrintedLines()
    chunks = (output[at : at + step] for at in range(0, len(output), step))
    first, second = (line for chunk in chunks for line in reader.feed(chunk))
    assert first == second
    assert parse_entry(first).fields == {"__REALTIME_TIMESTAMP": "1", "MESSAGE": "", **stored}
    assert reader.has_truncated == ("truncated" in str(stored))
    assert not reader.is_inside_line


def test_the_memory_does_not_grow_with_a_binary_value():
    reader, chunk = PrintedLines(), b"255," * 65_536
    tracemalloc.start()
    try:
        reader.feed(b'{"COREDUMP":[')
        for _ in range(256):
            reader.feed(chunk)
        [line] = reader.feed(b"0]}\n")
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert bytes(json.loads(line)["COREDUMP"]).endswith(note(2**24 + 1).encode())
    assert peak < 12 * printed_lines.BINARY_BYTES_MAX
