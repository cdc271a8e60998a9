"""The shortcuts for regular expressions never exclude a text that matches."""

from random import Random

import pytest

from millstream_server.logs.formats.folding import fold
from millstream_server.search.terms.patterns import Regex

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
        unanchored = Regex(pattern.unanchored_source)
        for text in texts:
            if pattern.first_match(text) is not None:
                checked += bool(literals)
                assert unanchored.first_match(f"x{text}x") is not None, (source, text)
                for alternatives in literals:
                    assert any(fold(part) in fold(text) for part in alternatives), (source, text)
    assert checked > 1000
