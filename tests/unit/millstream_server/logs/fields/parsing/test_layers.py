"""Every format yields its level, its time and its fields, within any wrappers."""

import itertools
import random
import re
from datetime import UTC

import pytest

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.levels import LEVEL, shown_level
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.parsing.layers import LAYERS_MAX, recognize
from millstream_server.logs.fields.times.line_time import line_time_ns
from millstream_server.logs.formats.table import (
    TEXT_FORMAT_PART,
    TEXT_FORMAT_START,
    TEXT_FORMATS,
)
from tests.log_formats import SAMPLE_SECOND, SAMPLES, WRAPPERS, check_line

pytestmark = pytest.mark.slow

each_sample = pytest.mark.parametrize("sample", SAMPLES, ids=range(len(SAMPLES)))


def line_of(text):
    return ParsedLine("logs", None, text.encode(), ())


@pytest.mark.parametrize("row", TEXT_FORMATS, ids=lambda row: row.name)
def test_no_earlier_format_takes_the_samples_of_a_row(row):
    assert {recognize(sample.text).format.name for sample in row.samples} == {row.name}


@each_sample
def test_a_sample_has_its_level_its_time_and_its_fields(sample):
    line = line_of(sample.text)
    assert shown_level(LEVEL.read(line)) == (sample.level and sample.level.upper())
    for name, value in sample.fields.items():
        assert LineField(name).read(line).own_texts == [value]
    if len(LineField("time").read(line).main_text or "") > len("12:00:00.123"):
        assert line_time_ns(sample.text, UTC, SAMPLE_SECOND * 10**9) // 10**9 == SAMPLE_SECOND


@each_sample
def test_a_sample_keeps_its_level_and_its_fields_within_two_wrappers(sample):
    for outer, inner in itertools.permutations([str, *WRAPPERS.values()], 2):
        line = line_of(outer(inner(sample.text)))
        if sample.level:
            assert shown_level(LEVEL.read(line)) == sample.level.upper(), line.text
        for name, value in sample.fields.items():
            assert value in LineField(name).read(line).texts(with_mentions=True), line.text


def test_text_within_too_many_layers_keeps_its_pairs():
    line = line_of("a | " * 1000 + "user=kim")
    assert (len(line.layers), LineField("user").read(line).texts(with_mentions=True)) == (
        LAYERS_MAX,
        ["kim"],
    )


def test_spliced_samples_raise_no_exception():
    rng = random.Random(1)
    texts = [wrap(sample.text) for sample in SAMPLES for wrap in (str, *WRAPPERS.values())]
    for _ in range(3000):
        first, second = rng.sample(texts, 2)
        check_line((first[: rng.randrange(120)] + second[rng.randrange(120) :]).encode())


@pytest.mark.sampled
@pytest.mark.parametrize(
    "unit", ["a", "1", " ", "\n", "\t", "\\", '"', "[", "a ", "a.", "a,", "1:", 'a="', "\x1b["]
)
def test_parsing_a_long_repetitive_line_finishes(unit):
    """A parser that takes quadratic time would exceed the timeout of the test."""
    check_line((unit * (1_000_000 // len(unit)) + "\n=").encode())


@pytest.mark.full
@pytest.mark.parametrize("row", TEXT_FORMATS, ids=lambda row: row.name)
def test_recognizing_a_sample_that_turns_into_a_long_repetition_finishes(row):
    """A pattern that takes quadratic time would exceed the timeout of the test."""
    text = row.samples[0].text
    for word in re.finditer(r"\S+\s*", text):
        recognize(text[: word.start()] + word[0] * (2_000_000 // len(word[0])))


def test_the_quick_check_for_a_format_accepts_every_text_that_has_one():
    chance, matched = random.Random(1), 0
    patterns = [re.compile(row.pattern, re.ASCII | re.DOTALL) for row in TEXT_FORMATS]
    times = ("2026-01-31-12.00.00", "260131 120000", "20260131T120000", "20260131-120000")
    texts = [sample.text for row in TEXT_FORMATS for sample in row.samples]
    texts += [f"{start}{time} INFO up" for time in times for start in ("", "web ")]
    texts += ["panicked at cart", "Unhandled exception. Tea", "shop.StockException"]
    for sample in texts * 40:
        text = sample
        for sign in chance.sample(':[<|"^=.-', chance.randrange(9)):
            text = text.replace(sign, chance.choice(("", " ", ".")))
        if any(pattern.match(text) for pattern in patterns):
            matched += 1
            assert re.match(TEXT_FORMAT_START, text) or re.search(TEXT_FORMAT_PART, text), text
    assert matched > 500
