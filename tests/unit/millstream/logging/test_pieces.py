"""A long JSON line keeps its fields in its first piece, and its pieces give the line back."""

import json
from random import Random

import pytest

from millstream.logging.pieces import split_line, whole_line
from millstream.logging.shortening import MARK

ID = "5be1c0de5be1c0de"
FIELDS = {"level": "error", "order": 7, "price": 1.5, "user": {"name": "ann"}}


def split(line, bytes_max=2_000):
    pieces = split_line(line, bytes_max, ID)
    assert max(map(len, pieces)) <= bytes_max
    assert whole_line(pieces, [ID]) == line
    assert all(piece.decode() for piece in pieces)
    return pieces


def test_only_the_longest_strings_are_shortened():
    fields = {
        "body": "x y " * 3_000,
        "note": "tea " * 50,
        "request": {"id": 1, "text": "é" * 9_000},
    }
    first, *_ = split(json.dumps(fields | FIELDS).encode())
    short = json.loads(first)
    assert short.items() >= {**FIELDS, "note": fields["note"]}.items()
    assert short["request"]["id"] == 1
    assert MARK in short["body"]
    assert MARK in short["request"]["text"]


@pytest.mark.parametrize("bulk", ["x y " * 3_000, list(range(3_000))], ids=["text", "array"])
def test_json_within_a_string_keeps_its_fields(bulk):
    first, *_ = split(json.dumps({"message": json.dumps({"bulk": bulk, **FIELDS})}).encode(), 4_000)
    assert json.loads(json.loads(first)["message"]).items() >= FIELDS.items()


def test_a_prefix_and_the_spelling_of_numbers_remain():
    first, *_ = split(b'host app: {"body": "%b", "price": 1.10}' % (b"x y " * 3_000))
    assert first.startswith(b'host app: {"body": "x y ')
    assert first.endswith(b'"price": 1.10}')


@pytest.mark.parametrize("line", [b"tea " * 900, b'{"body": "' + b"tea " * 900])
def test_other_text_is_only_divided(line):
    assert b"".join(split(line)) == line


def test_pieces_that_are_split_again_still_give_the_line():
    line = json.dumps({"body": "x y " * 3_000, **FIELDS}).encode()
    smaller = [part for piece in split(line) for part in split_line(piece, 500, ID)]
    assert whole_line(smaller, [ID]) == line


@pytest.mark.parametrize("stored", [1, 2, None])
def test_a_line_that_was_sent_again_with_its_id_is_restored(stored):
    line = json.dumps({"body": "x y " * 3_000, **FIELDS}).encode()
    pieces = split(line)
    assert whole_line([*pieces[:stored], *pieces], [ID]).endswith(line)


def test_a_line_may_quote_the_pieces_of_another():
    other = split_line(json.dumps({"body": "x y " * 3_000}).encode(), 2_000, "0" * 16)
    split(json.dumps({"quoted": b"".join(other).decode()}).encode())
    split(b"quoted: " + b"".join(other))


def random_value(chance, depth):
    size = chance.choice([0, 1, 3, 3, 40] if depth < 3 else [0, 1, 2])
    match chance.randrange(6 if depth < 5 else 2):
        case 0:
            return chance.choice([None, True, 7, -1.5e30])
        case 1 | 2:
            unit = "".join(chance.choices(['"', "\\", "\n", " ", "é", "😀", "a", "u", "{"], k=5))
            return unit * chance.choice([0, 1, 30, 600])
        case 3:
            return [random_value(chance, depth + 2) for _ in range(size)]
    fields = {f"f{number}": random_value(chance, depth + 2) for number in range(size)}
    return json.dumps(fields) if chance.random() < 0.3 else fields


@pytest.mark.parametrize("seed", range(60))
def test_any_object_stays_valid_and_loses_no_text(seed):
    chance = Random(seed)
    fields = {f"f{number}": random_value(chance, 0) for number in range(4)} | FIELDS
    text = json.dumps(fields, ensure_ascii=seed % 2 == 0, indent=chance.choice([None, 1]))
    short = json.loads(split(text.encode(), chance.randrange(2_000, 9_000))[0])
    assert short.keys() == fields.keys()
    assert short.items() >= FIELDS.items()
    json.dumps(short, ensure_ascii=False).encode()  # Fails for half of a surrogate pair.
