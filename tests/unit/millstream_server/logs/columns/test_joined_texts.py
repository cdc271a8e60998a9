"""The operations on many joined texts agree with those on one text."""

from random import Random

from millstream_server.logs.columns.texts import Texts, matching, visible
from millstream_server.logs.fields.bulk.layers.logfmt import consist_of_pairs
from millstream_server.logs.fields.bulk.layers.relaxed_patterns import for_whole_texts, relaxed
from millstream_server.logs.fields.parsing.layers import compiled_formats
from millstream_server.logs.fields.parsing.pairs import WHOLE_LOGFMT
from millstream_server.logs.formats.text import visible_text, without_colours
from tests.fakes.odd_lines import SAMPLE_TEXTS


def random_texts(parts, count):
    random = Random(1)
    return ["".join(random.choices(parts, k=random.randrange(7))) for _ in range(count)]


def test_re2_finds_exactly_the_texts_that_consist_of_pairs():
    parts = (
        "a=",
        "a=",
        " b=",
        "用=",
        "=",
        " ",
        "x",
        '"',
        '"x y"',
        "\\",
        "\n",
        "\u3000",
        "\x1c",
        "é",
    )
    texts = random_texts(parts, 20_000)
    expected = [bool(WHOLE_LOGFMT.fullmatch(text)) for text in texts]
    assert consist_of_pairs(Texts(texts)).tolist() == expected


def test_many_texts_have_the_visible_text_of_each():
    parts = ("a", "\n", "\r", "\ufeff", "\x1b[1m", "#033[m", "#", "\x1b", "用", "\ud800", "€")
    items = random_texts(parts, 3000)
    texts, is_coloured = visible(items)
    assert texts.items == list(map(visible_text, items))
    assert is_coloured.tolist() == [without_colours(item) != item for item in items]
    assert len(texts.codes) == len(texts.joined)


def test_a_pattern_for_whole_texts_finds_every_text_of_its_format():
    texts = Texts([text[:end] for text in SAMPLE_TEXTS for end in range(len(text) + 1)])
    for pattern, row, _ in compiled_formats(only_wrappers=False):
        found = matching(texts.array, for_whole_texts(relaxed(pattern)))
        assert not any(map(pattern.match, texts.objects[~found])), row.name
