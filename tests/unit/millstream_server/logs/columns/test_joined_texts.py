"""The operations on many joined texts agree with those on one text."""

from random import Random

from millstream_server.logs.columns.texts import visible
from millstream_server.logs.formats.text import visible_text, without_colours


def random_texts(parts, count):
    random = Random(1)
    return ["".join(random.choices(parts, k=random.randrange(7))) for _ in range(count)]


def test_many_texts_have_the_visible_text_of_each():
    parts = ("a", "\n", "\r", "\ufeff", "\x1b[1m", "#033[m", "#", "\x1b", "用", "\ud800", "€")
    items = random_texts(parts, 3000)
    texts, is_coloured = visible(items)
    assert texts.items == list(map(visible_text, items))
    assert is_coloured.tolist() == [without_colours(item) != item for item in items]
    assert len(texts.codes) == len(texts.joined)
