"""The shortcuts for regular expressions never exclude a text that matches."""

from itertools import product
from random import Random

import pytest

from millstream_server.logs.fields.line_field import LineField
from millstream_server.logs.fields.parsed_line import ParsedLine
from millstream_server.logs.formats.folding import fold
from millstream_server.logs.formats.table import FORMATS
from millstream_server.search.terms.patterns import Regex
from tests.fakes.escaped_lines import MUTATIONS
from tests.log_formats import WRAPPERS

pytestmark = pytest.mark.slow

PIECES = (
    *"aaabbbk1 -:,.|||(())[]^$*+?{}",
    *("(?i)", "(?:", "(?i:", "(?P<a>", "{0}", "{2}", "{1,}", "{0,1}", "{01}", "[ab]", "[^a]"),
    *("[]|]", "[[:alpha:]|]", "[:alpha:]", r"[\]a]", r"\b", r"\B", r"\z", r"\d", r"\.", r"\|"),
    *(r"\?", r"\x61", r"\x{62}", r"\141", r"\pL", r"\p{Ll}", r"\Q", r"\E", "\\"),
)


@pytest.mark.parametrize(
    ("pattern", "literals"),
    [
        (r"order \d+ failed", [[" failed"], ["order "]]),
        (r"(?i)time(d )?out|refused", [["time", "refused"]]),
        (r"^(GET|POST) /api\.v[12]", [[" /api.v"], ["GET", "POST"]]),
        (r"errors?", [["error"]]),
        (r"slow|\d+", []),
    ],
)
def test_literals_are_found_anywhere_in_a_pattern(pattern, literals):
    assert Regex(pattern).literals() == literals


def test_a_match_has_the_literals_and_is_found_within_a_longer_text():
    random, checked = Random(1), 0
    letters = "aaabbbAk\N{KELVIN SIGN}1 .|]{}?\ud800"
    texts = ["".join(random.choices(letters, k=random.randrange(7))) for _ in range(60)]
    for _ in range(4000):
        source = "".join(random.choices(PIECES, k=random.randint(1, 6)))
        try:
            pattern = Regex(source)
        except ValueError:
            continue
        literals = pattern.literals()
        for text in texts:
            if pattern.first_match(text) is not None:
                checked += bool(literals)
                assert pattern.may_match_within(f"x{text}x"), (source, text)
                for alternatives in literals:
                    assert any(fold(part) in fold(text) for part in alternatives), (source, text)
    assert checked > 1000


def test_the_enclosing_text_contains_every_value_of_a_field():
    random, checked = Random(1), 0
    for row, wrap in product(FORMATS, (str, *WRAPPERS.values())):
        for sample in row.samples:
            mutated = random.choice(list(MUTATIONS.values()))(random, sample.text)
            value = wrap(random.choice((sample.text, mutated))).encode()
            line = ParsedLine("t", b"a key", value, [("service", b"a header")])
            for field in map(LineField, {"message", "exception", "key", "topic", *line.names()}):
                if (around := field.enclosing_text(line)) is not None:
                    checked += 1
                    assert all(
                        text in around for text in field.read(line).texts(with_mentions=True)
                    ), (field.name, value)
    assert checked > 1000
