"""Builds search indexes in memory, and lines that are hard to index."""

import json
from copy import replace
from unittest.mock import patch

from millstream_server.sealing.index import bitmaps
from millstream_server.sealing.index.layout import STRIPES, Bitmap
from millstream_server.sealing.index.reader import SearchIndex
from millstream_server.sealing.index.writer import encode_index
from tests.fakes.escaped_lines import MUTATIONS
from tests.log_formats import WRAPPERS

IDENTITY = b"the Parquet file"
WRAPPINGS = (
    *WRAPPERS.values(),
    lambda text: f"at=1 msg={json.dumps(text)}",
    lambda text: f"done {json.dumps({'note': text}, ensure_ascii=False)}",
    lambda text: json.dumps({"message": text}).replace("/", "\\/"),
)
PARTS = (
    *("deadlock", "STOCK", "ney", "m", "u0041", "33", "/var/", "Ошибка", "数据库", "ß", "İ", "🔥"),
    *('"', "\\", "\\\\", "\\u00", "\\u0061", "\\ud83d", "\\udd25", "\\/", "\\n", "\n", "?", " a="),
    *("\x1b", "\x1b[3", "\x1b[0m", "\\u001b[1m", "#033[K", "#0", "[", "\udcd0", "\udcb6"),
)
UNCERTAIN = {
    "strings as bytes": b'{"PRIORITY":"6","MESSAGE":["100","101"]}',
    "escaped key": b'{"PRIORITY":"6","MESS\\u0041GE":[100,101]}',
    "nested colours": b"a\x1b\x1b[0m[0mb",
    "endless escapes": b"\\" + b"u005c" * 10_000,
}


class Ranges:
    """A file that counts the bytes that are read."""

    def __init__(self, data):
        self._data = bytes(data)
        self.read_bytes = 0

    def read(self, position, length):
        self.read_bytes += length
        return self._data[position : position + length]


def unthinned_bitmap(texts, compressed_bytes=1 << 60, page_bounds=(0,)):
    with patch.object(bitmaps, "_thinning_for", lambda *_: 0):
        return bitmaps.build_bitmap(texts, compressed_bytes, page_bounds)


def plain_bitmap(texts):
    """Return a bitmap without a vocabulary, as the row groups of sealed format 1 have."""
    bitmap = unthinned_bitmap(texts)
    if bitmap.uncertain_places:
        return Bitmap(b"\xff" * STRIPES, has_escapes=True)
    return replace(bitmap, vocabulary=b"")


def encoded(groups, sections=None, identity=IDENTITY):
    """Return the index file for row groups, each of which is a list of texts."""
    return b"".join(encode_index(identity, list(map(plain_bitmap, groups)), sections or {}))


def all_groups(index):
    return range(len(index.slice_starts) - 1)


def opened(data):
    return SearchIndex(Ranges(data), IDENTITY)


def raw(text):
    return text.encode("utf-8", "surrogateescape")


def noise(random, count):
    return "".join(random.choices(PARTS, k=count))


def broken_line(random):
    """Return random escapes, scripts and invalid bytes in up to three wrappers."""
    value = raw(random.choice(("%s", '{"a":"%s"}', 'a="%s"')) % noise(random, 8))
    for wrap in random.choices(WRAPPINGS, k=random.randrange(4)):
        mutate = MUTATIONS[random.choice(("none", "colours", "escapes"))]
        value = raw(mutate(random, wrap(value.decode("utf-8", "replace"))))
    return value
