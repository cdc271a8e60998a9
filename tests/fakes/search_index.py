"""Builds search indexes in memory."""

from millstream_server.sealing.index.bitmaps import build_bitmap
from millstream_server.sealing.index.reader import SearchIndex
from millstream_server.sealing.index.writer import encode_index

IDENTITY = b"the Parquet file"


class Ranges:
    """A file that counts the bytes that are read."""

    def __init__(self, data):
        self._data = bytes(data)
        self.read_bytes = 0

    def read(self, position, length):
        self.read_bytes += length
        return self._data[position : position + length]


def encoded(groups, sections=None, identity=IDENTITY):
    """Return the index file for row groups, each of which is a list of texts."""
    bitmaps = list(map(build_bitmap, groups))
    return b"".join(encode_index(identity, bitmaps, sections or {}))


def all_groups(index):
    return range(len(index.slice_starts) - 1)


def opened(data):
    return SearchIndex(Ranges(data), IDENTITY)
