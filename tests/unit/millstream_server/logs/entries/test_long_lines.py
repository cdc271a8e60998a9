"""The pieces of a long line keep each secret whole, so that a policy can mask it."""

import pytest

from millstream.logging.pieces import pieces_of
from millstream.logging.split_ids import SPLIT_HEADER_BYTES
from millstream_server.logs.entries import cut_lines
from millstream_server.logs.entries.reader import ENTRY_BYTES_MAX, EntryReader
from tests.fakes.planted_secrets import FILLERS, SECRETS

BEARER, _, _, QUOTED, *_ = SECRETS


def filled(length):
    return FILLERS[0] * (length // len(FILLERS[0]))


def pieces_read(data, chunk_bytes):
    reader = EntryReader()
    entries = []
    for start in range(0, len(data), chunk_bytes):
        entries += reader.feed(data[start : start + chunk_bytes], 0)
    return [entry.value.decode() for entry in entries + reader.finish(0)]


@pytest.mark.parametrize("secret", SECRETS, ids=range(len(SECRETS)))
@pytest.mark.parametrize("filler", FILLERS)
def test_a_secret_is_in_one_piece_wherever_the_limit_falls(secret, filler):
    before = filler * (10 + len(secret.text) // 10)
    line = f"{before}{secret.text} {before}".encode()
    for bytes_max in range(len(before) - 2, len(before) + len(secret.text) + 3, secret.step):
        pieces = list(pieces_of(line, bytes_max))
        assert b"".join(pieces) == line
        assert max(map(len, pieces)) <= bytes_max
        assert any(secret.text.encode() in piece for piece in pieces)


def test_a_secret_stays_whole_inside_a_value_that_exceeds_a_piece():
    line = f'message="{filled(900)}{BEARER.text} {filled(900)}"'.encode()
    for bytes_max in range(880, 980):
        assert any(BEARER.text.encode() in piece for piece in pieces_of(line, bytes_max))


@pytest.mark.parametrize(("encoding", "width"), [("utf-8", 1), ("utf-16", 2)])
def test_a_secret_stays_whole_in_a_line_that_has_not_ended_yet(encoding, width, monkeypatch):
    monkeypatch.setattr("millstream_server.logs.entries.lines.WHOLE_LINE_BYTES_MAX", 0)
    limit = (ENTRY_BYTES_MAX - SPLIT_HEADER_BYTES) // width
    before = filled(limit - 40).ljust(limit - len('"password": "ZZ, ZZ') - 1, ".")
    line = f"{before} {QUOTED.text} {filled(100_000)}"
    pieces = pieces_read(line.encode(encoding), 65_536)
    assert "".join(pieces) == line
    assert [QUOTED.text in piece for piece in pieces] == [False, True]


@pytest.mark.parametrize("secret", SECRETS[:-1], ids=range(len(SECRETS) - 1))
def test_a_line_of_a_container_is_not_split_where_the_runtime_has_cut_it(secret, monkeypatch):
    monkeypatch.setattr(cut_lines, "_HELD_BYTES_MAX", 30_000)
    middle = len(secret.text) // 2
    part = f"{secret.text[middle:]} {filled(8_000)}{secret.text[:middle]}"
    parts = [secret.text[:middle], *[part] * 10]
    data = "".join(f"2026-01-06T00:00:00Z stdout P {text}\n" for text in parts)
    data += f"2026-01-06T00:00:00Z stdout F {secret.text[middle:]}\n"
    pieces = pieces_read(data.encode(), 4_096)
    assert len(pieces) > 1
    assert "".join(pieces) == "".join(parts) + secret.text[middle:]
    assert sum(piece.count(secret.text) for piece in pieces) == 11
