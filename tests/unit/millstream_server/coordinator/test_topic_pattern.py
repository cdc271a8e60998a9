"""Patterns of topic names: RE2's syntax, always matched in linear time."""

import re

import pytest
import re2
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
        # Version 0.2.0 accepted these, and RE2 alone rejects them or reads them differently.
        ("a{02}", "aa", True),
        ("a{01,002}", "aaa", False),
        (r"a\€?", "a", True),
        ("(a|b{40}){1,30}", "a" + "b" * 40, True),
        ("(a|b{40}){1,30}", "a" * 31, False),
        ("[[:x:]+]?", "xx", True),
    ],
)
def test_examples(pattern: str, name: str, expected: bool) -> None:
    assert TopicPattern(pattern).matches(name) is expected


def test_re2_alone_misreads_or_rejects_patterns_of_version_0_2() -> None:
    assert re2.fullmatch("a{02}", "aa") is None
    for pattern in (r"a\€?", "(a|b{40}){1,30}", "[[:x:]+]?"):
        with pytest.raises(re2.error):
            re2.compile(pattern)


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


@pytest.mark.parametrize(
    ("pattern", "known_to_0_2"),
    [
        (r"^logs-(?:eu|us)\.[\w-]{1,20}$", True),
        *((one, False) for one in ("(?i)a", r"\bx", "a{101}", "a{", "^*", "x" * 257)),
        ("(" * 20 + "a" + ")" * 20, False),
        ("(ab){0,100}" * 7, False),
    ],
)
def test_an_older_coordinator_reads_only_patterns_that_it_can_parse(pattern, known_to_0_2):
    record = MemberMetadataRecord("g", "m", MemberMetadata(topic_pattern=pattern))
    key, value = encode_record(record)
    assert decode_record(key, value) == record
    assert MemberMetadataValue.FromString(value).topic_pattern == (pattern if known_to_0_2 else "")
