"""Compressed streams are recognized by their content, and bad ones get a clear error."""

import bz2
import gzip
import lzma

import pytest

from millstream_server.logs.entries.decompression import CorruptInputError, Decompressor, zstd

TEXT = b"".join(b"line %d\n" % number for number in range(300))
CODECS = pytest.mark.parametrize("codec", [gzip, zstd, bz2, lzma], ids=lambda codec: codec.__name__)


def decompress(data, step=1 << 20):
    decompressor = Decompressor()
    starts = range(0, len(data), step)
    pieces = [piece for at in starts for piece in decompressor.feed(data[at : at + step])]
    return [*pieces, decompressor.finish()]


@CODECS
@pytest.mark.parametrize("step", [1, 7, 1 << 20])
def test_concatenated_members_with_padding_are_decompressed(codec, step):
    assert b"".join(decompress(codec.compress(TEXT) * 2 + bytes(8), step)) == TEXT * 2


@CODECS
def test_highly_compressed_data_comes_in_small_pieces(codec):
    sizes = list(map(len, decompress(codec.compress(bytes(2 << 20)))))
    assert sum(sizes) == 2 << 20
    assert max(sizes) <= 1 << 18


@CODECS
def test_incomplete_and_corrupt_data_raise_an_error(codec):
    with pytest.raises(CorruptInputError, match="incomplete"):
        decompress(codec.compress(TEXT)[:-5])
    with pytest.raises(CorruptInputError, match="corrupt"):
        decompress(codec.compress(TEXT) + b"something else entirely")


@pytest.mark.parametrize("data", [b"", b"a", b"BZh is text\n", TEXT], ids=len)
def test_text_passes_unchanged(data):
    assert b"".join(decompress(data, 3)) == data
