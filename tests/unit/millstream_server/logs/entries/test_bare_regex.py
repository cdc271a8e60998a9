"""A change of google-re2's private names makes searches slower, but never wrong."""

import pytest
import re2

from millstream_server.logs.entries import bare_regex
from millstream_server.logs.entries.bare_regex import NO_SPAN, span_search


def test_the_installed_version_has_the_private_names():
    assert bare_regex._private_search_works()


@pytest.mark.parametrize(
    "changed",
    [
        pytest.param(lambda regex: regex._renamed, id="name"),
        pytest.param(lambda regex: lambda text: [], id="arguments"),
        pytest.param(lambda regex: lambda *_: [NO_SPAN], id="result"),
    ],
)
def test_the_public_call_replaces_a_private_one_that_has_changed(changed, monkeypatch):
    uncached = bare_regex._private_search_works.__wrapped__
    monkeypatch.setattr(bare_regex, "_private_search_works", uncached)
    monkeypatch.setattr(bare_regex, "_private_search", changed)

    with pytest.warns(RuntimeWarning, match="google-re2"):
        search = span_search(re2.compile(rb"(x)?=(\d+)"))

    assert search(b"n=12", 0, 4) == [(1, 4), NO_SPAN, (2, 4)]
    assert search(b"n=12", 0, 2) == [NO_SPAN] * 3
