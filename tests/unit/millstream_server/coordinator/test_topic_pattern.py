"""Patterns of topic names: RE2's syntax, always matched in linear time."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream_protocol.v1.group_record_pb2 import MemberMetadataValue
from millstream_server.coordinator.groups.state.record_codec import decode_record, encode_record
from millstream_server.coordinator.groups.state.records import MemberMetadata, MemberMetadataRecord
from millstream_server.coordinator.groups.state.topic_pattern import PatternError, TopicPattern
from millstream_server.coordinator.groups.state.topics import TopicIndex, TopicInfo

PIECES = st.sampled_from(
    ["a", "b", ".", "[ab]", "[^a]", "(a|b)", "(?:ab|c)", "a*", "b+", "c?", "(ab)*", "a{2}",
     "b{1,2}", "c{0,}", r"\.", r"\d", r"[a-c_]", "|", r"\w*?", "^", "$"]
)  # fmt: skip


@given(st.lists(PIECES, max_size=6), st.text("abc1._-", max_size=8))
def test_matches_what_python_matches(pieces: list[str], name: str) -> None:
    pattern = "".join(pieces)
    assert TopicPattern(pattern).matches(name) == (re.fullmatch(pattern, name) is not None)


@pytest.mark.parametrize(
    ("pattern", "name", "expected"),
    [
        ("logs-.*", "logs-eu", True),
        ("logs", "logs-eu", False),
        ("^logs-(eu|us)$", "logs-us", True),
        (r"[\w.-]+", "a.b-c_d", True),
        ("[]a]+", "]a", True),
        ("", "", True),
        ("", "a", False),
        ("[^.]*", "a.b", False),
        ("(?i)LOGS-.*", "logs-eu", True),
        (r"\Qa.b\E", "a.b", True),
        (r"\Qa.b\E", "axb", False),
        ("[[:alpha:]]+", "logs", True),
        (r"\A(?P<name>\pL+)\b-\x41\z", "logs-A", True),
        ("a{101}", "a" * 101, True),
        ("|".join(f"topic-{number}" for number in range(500)), "topic-499", True),
    ],
)
def test_examples(pattern: str, name: str, expected: bool) -> None:
    assert TopicPattern(pattern).matches(name) is expected


@pytest.mark.parametrize(
    "pattern",
    ["(", ")", "a**", "*a", "[a", "a{3,2}", "a{1001}", r"\1", "(?=a)", "(?<!a)b", "a*+",
     "[b-a]", "((a{50}){50}){50}", "\\", "((((){99}){99}){99}){99}"],
)  # fmt: skip
def test_refused(pattern: str) -> None:
    with pytest.raises(PatternError, match=r"not a valid RE2 expression: \w"):
        TopicPattern(pattern)


def test_an_internal_topic_matches_only_a_pattern_that_names_it() -> None:
    topics = TopicIndex([TopicInfo(b"o", "orders", 1), TopicInfo(b"i", "__offsets", 1, True)])
    assert topics.subscribed(MemberMetadata(topic_pattern=".*")) == {b"o"}
    assert topics.subscribed(MemberMetadata(topic_pattern="orders|__offsets")) == {b"o", b"i"}


def test_patterns_that_hang_a_backtracking_engine_are_fast() -> None:
    assert not TopicPattern("(a+)+b").matches("a" * 249)
    assert not TopicPattern("(a|a)*" * 20 + "b").matches("a" * 249)
    assert not TopicPattern("a*" * 40 + "b").matches("a" * 249)


def loaded(**stored: str) -> str:
    """Return the pattern of a stored member, which must not change when it is stored again."""
    key, _ = encode_record(MemberMetadataRecord("g", "m", MemberMetadata()))
    record = decode_record(key, MemberMetadataValue(**stored).SerializeToString())
    assert decode_record(*encode_record(record)) == record
    return record.value.topic_pattern


@pytest.mark.parametrize("field", ["topic_pattern", "re2_topic_pattern"])
@pytest.mark.parametrize("pattern", ["", r"^logs-(?:eu|us)\.[\w-]{2}$", "(?i)a", "x" * 257])
def test_a_stored_pattern_that_re2_reads_correctly_keeps_its_spelling(field, pattern):
    assert loaded(**{field: pattern}) == pattern


@pytest.mark.parametrize(
    ("field", "pattern", "name", "expected"),
    [
        ("topic_pattern", "a{02}", "aa", True),
        ("topic_pattern", "a{01,002}", "aaa", False),
        ("topic_pattern", r"a\€?", "a", True),
        ("re2_topic_pattern", r"a\€?", "a", True),
        ("topic_pattern", "(a|b{40}){1,30}", "a" + "b" * 40, True),
        ("topic_pattern", "(a|b{40}){1,30}", "a" * 31, False),
        ("topic_pattern", "[[:x:]+]?", "xx", True),
    ],
)
def test_a_pattern_in_the_syntax_of_release_0_2_keeps_its_meaning(field, pattern, name, expected):
    assert TopicPattern(loaded(**{field: pattern})).matches(name) is expected
