"""The patterns for Loki's API match the raw lines that they count."""

import json
import re
from random import Random

import pytest

from millstream_server.search.results.patterns import loki_listing
from millstream_server.search.results.patterns.line_patterns import line_pattern, widened
from millstream_server.search.results.patterns.loki_listing import LokiPatternListing
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.memory_search import MemoryCluster

WORDS = ("disk", "café", "<b>", "a`b", "$HOME", "C:\\dir", '"kim"', '""', "x=7", "<_>", "a,", "7")


def matches(pattern, line):
    """Each capture takes at least one character, and ends at the first occurrence of its text."""
    prefix, *texts = map(re.escape, pattern.split("<_>"))
    captures = (f"(?:(?!{text}).)++{text}" if text else ".+" for text in texts)
    return re.fullmatch(prefix + "".join(captures), line, re.DOTALL) is not None


async def listing_of(*partitions):
    listing = LokiPatternListing(range(NOW_MS, NOW_MS + 10_000), 0, 1 << 24)
    await MemoryCluster(logs=partitions).search("", listing, "{}", count={})
    list(listing.finish())
    return listing


@pytest.mark.parametrize(
    ("template", "line", "pattern"),
    [
        ("started", "started", "started"),
        ("paid <*> euros", "12:00 INFO paid 5 euros\n", "<_>paid <_> euros<_>"),
        ('user "<*>" left', r'{"msg":"user \"\" left"}', "<_>user <_> left<_>"),
        ("slow café opened", r'{"msg":"slow caf\u00e9 opened"}', "<_>slow <_> opened<_>"),
        ("disk is full", "disk   is full", "disk <_>is full"),
        ("failed: no route", 'err="no route" msg=failed', "<_>no route<_>failed"),
        ("got <html> for `id`", "got <html> for `id`", "got <_>html> for <_>id<_>"),
        ("<*>:<*>", "12:00", "<_>"),
    ],
)
def test_a_pattern_keeps_what_the_line_has_verbatim(template, line, pattern):
    assert line_pattern(template, line) == pattern
    assert matches(pattern, line)


def test_a_wider_template_removes_words_from_a_pattern():
    assert widened("<_>user kim paid <_>", "user <*> paid <*>") == "<_>user <_> paid <_>"
    assert widened("kim left", "<*> left") == "<_> left"


@pytest.mark.parametrize("seed", range(20))
async def test_the_pattern_of_any_message_matches_its_line(seed):
    random = Random(seed)
    for _ in range(5):
        message = random.choice((" ", "  ", ": ")).join(["saw", *random.choices(WORDS, k=6)])
        line = random.choice(
            [message, f"level=info msg={json.dumps(message)}", json.dumps({"msg": message, "n": 1})]
        )
        [found] = (await listing_of([line])).patterns
        assert matches(found.pattern, line)
        assert not re.search(r"[`$\\<]", found.pattern.replace("<_>", ""))


async def test_patterns_count_the_lines_of_all_partitions_in_bulk():
    paid = [f"INFO order {number} paid" for number in range(600)]
    listing = await listing_of(paid, [*paid[:200], "FATAL disk is full", "12 34"])
    counts = [
        (each.pattern, each.level, sum(count for _, count in each.samples))
        for each in listing.patterns
    ]
    assert counts == [("<_>order <_> paid", "info", 800), ("<_>disk is full", "fatal", 1)]
    assert listing.warnings() == ["The patterns omit 1 line without a fixed word."]


async def test_the_limit_keeps_a_rare_error_and_gives_a_warning(monkeypatch):
    monkeypatch.setattr(loki_listing, "PATTERNS_MAX", 2)
    lines = ["INFO cache is warm"] * 3 + ["INFO started"] * 2 + ["ERROR out of memory"]
    listing = await listing_of(lines)
    assert [each.pattern for each in listing.patterns] == ["<_>cache is warm", "<_>out of memory"]
    assert "only 2 of 3 patterns" in listing.warnings()[0]
