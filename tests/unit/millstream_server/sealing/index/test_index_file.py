"""An index file returns what was written, or else reports that it is unusable."""

import errno
from contextlib import suppress
from hashlib import sha256
from random import Random

import pytest

from millstream_server.logs.formats.text import COLOUR
from millstream_server.sealing.index import writer
from millstream_server.sealing.index.layout import FORMAT_VERSION, NORMALIZATION_VERSION, Section
from millstream_server.sealing.index.lookup import TextLookup
from millstream_server.sealing.index.reader import SearchIndex, UnusableIndexError
from tests.fakes.search_index import IDENTITY, all_groups, encoded, opened

TEXTS = ["deadlock in the Straße", "ОШИБКА", Random(1).randbytes(9000).hex()]
GROUPS = [[text.encode()] for text in TEXTS]
SECTIONS = {"values": Section(3, b"some values"), "empty": Section(1, b"")}
DATA = encoded(GROUPS, SECTIONS)


def candidates(text, index):
    return TextLookup([[text]]).candidates(index, all_groups(index))


@pytest.mark.parametrize("count", [0, 1, 500])
def test_row_groups_and_sections_are_read_back(count):
    index = opened(encoded([[b"deadlock"]] * count, SECTIONS))
    index.verify()
    assert not index.is_outdated
    assert candidates("deadlock", index) == list(range(count))
    assert (index.section("values", 3), index.section("empty", 1)) == (b"some values", b"")
    assert index.section("values", 4) is index.section("other", 3) is None


def test_an_index_of_reused_bitmaps_equals_a_new_one():
    bitmaps = opened(encoded(GROUPS[:1])).bitmaps() + opened(encoded(GROUPS[1:])).bitmaps()
    assert b"".join(writer.encode_index(IDENTITY, bitmaps, SECTIONS)) == DATA


def corruptions(random):
    foreign = encoded(GROUPS[::-1], SECTIONS, identity=IDENTITY.upper())
    for at in [*range(24), *random.sample(range(len(DATA)), 60), len(DATA) - 9, len(DATA) - 1]:
        end = at + random.choice((1, 64, 4096))
        yield DATA[:at]
        yield DATA[:at] + bytes([DATA[at] ^ 1 << random.randrange(8)]) + DATA[at + 1 :]
        yield DATA[:at] + bytes(len(DATA[at:end])) + DATA[end:]
        yield DATA[:at] + foreign[at:end] + DATA[end:]
    for shift in range(1, 30):
        yield DATA[:500] + DATA[500 + shift :]


def test_corruption_is_reported_and_never_hides_a_hit():
    for data in set(corruptions(Random(1))) - {DATA}:
        with pytest.raises(UnusableIndexError):
            opened(data).verify()
        for group, text in enumerate(TEXTS):
            with suppress(UnusableIndexError):
                assert group in candidates(text[:20], opened(data))
        with suppress(UnusableIndexError):
            assert opened(data).section("values", 3) == b"some values"


def test_the_index_of_another_file_is_rejected():
    with pytest.raises(UnusableIndexError, match="another Parquet file"):
        opened(encoded(GROUPS, identity=b"other"))


def test_a_failed_read_makes_the_index_unusable():
    class Failing:
        def read(self, position, length):
            raise OSError(errno.EIO, "Input/output error")

    with pytest.raises(UnusableIndexError, match="Input/output error"):
        SearchIndex(Failing(), IDENTITY)


def test_bitmaps_of_another_normalization_are_ignored(monkeypatch):
    monkeypatch.setattr(writer, "NORMALIZATION_VERSION", NORMALIZATION_VERSION + 1)
    index = opened(encoded(GROUPS, SECTIONS))
    assert index.is_outdated
    assert index.has_escapes(1)
    assert index.bitmaps() is None
    assert candidates("deadlock", index) == [0, 1, 2]
    assert index.section("values", 3) == b"some values"


def test_an_index_from_another_version_of_unicode_rules_out_only_ascii(monkeypatch):
    monkeypatch.setattr(writer, "unidata_version", "9.0.0")
    index = opened(encoded(GROUPS))
    assert index.is_outdated
    assert candidates("deadlock in the", index) == [0]
    assert candidates("ошибка", index) == [0, 1, 2]


def test_the_stored_bytes_change_only_with_a_version(monkeypatch):
    """Otherwise, existing indexes would hide hits."""
    monkeypatch.setattr(writer, "unidata_version", "14.0.0")
    letters = "".join(map(chr, range(0x180))).encode()
    escaped = [rb"dead\u001b[0mlock \/srv\/shop", b'"MESSAGE":[97,98,99,100,101,102]', letters]
    data = encoded([*GROUPS, escaped], SECTIONS) + COLOUR.pattern.encode()
    digest = sha256(data).hexdigest()[:16]
    assert (FORMAT_VERSION, NORMALIZATION_VERSION, digest) == (3, 1, "652b20d91ff3eca5")
