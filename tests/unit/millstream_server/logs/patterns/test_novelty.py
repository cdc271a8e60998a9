"""A different error is new, and a known error with other values is not."""

from itertools import product

import pytest

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.patterns.novelty import pattern_id, recognize
from millstream_server.logs.patterns.signatures import Signature, signature_of
from millstream_server.search.language.parser import parse_query
from millstream_server.search.terms.templates import condition_for_id


def line_of(message):
    return ParsedLine("", None, f"ERROR {message}".encode(), ())


def new_among(messages, known):
    new = []
    for message in messages:
        recognition = recognize(signature_of(line_of(message)), known)
        known.update(recognition.marks)
        new += [message] * recognition.is_new
    return new


def test_an_exception_is_new_once_whatever_its_level():
    text = "KeyError @ api.py:pay"
    known = set(recognize(Signature("CRITICAL", text), set()).marks)
    assert not any(recognize(Signature(level, text), known).is_new for level in ("ERROR", ""))


@pytest.mark.parametrize(
    "form",
    ["Login failed for {}", "User {} is locked", "denied who={0} to={0}", "No such user: {}"],
)
def test_another_name_in_a_known_message_is_not_new(form):
    messages = [form.format(name) for name in ("kim", "Ann", "o'neil", "u7", "a@b.de", "jo.li")]
    assert new_among(messages, set()) == messages[:1]
    signatures = [signature_of(line_of(message)) for message in messages]
    assert len(set(map(pattern_id, signatures))) == 1
    assert all(map(parse_query(condition_for_id(signatures[0])).matches, map(line_of, messages)))


@pytest.mark.parametrize(
    ("form", "words"),
    [
        ("Connection to the database {}", "refused reset lost closed denied"),
        ("Failed to {} the order", "load save ship bill cancel"),
        ("Payment failed: {}", "fraud limit network currency maintenance"),
        ("{} failed", "Backup Login Payment Upload Migration"),
        ("call ended reason={}", "quota dns tls disk memory"),
    ],
)
def test_each_different_error_is_new_once(form, words):
    messages = [form.format(word) for word in words.split()]
    assert new_among(messages * 30, set()) == messages


@pytest.mark.parametrize(("form", "learned"), [("Mailbox {} is full", 3), ("Login failed: {}", 23)])
def test_a_place_that_keeps_changing_becomes_a_value_and_adds_no_marks(form, learned):
    messages = [form.format("".join(letters)) for letters in product("klmpq", repeat=3)]
    known = set()
    assert new_among(messages[:50], known) == messages[:learned]
    before = set(known)
    assert not new_among(messages, known)
    assert known == before
