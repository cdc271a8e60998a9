"""Which type a name in an Avro schema refers to, for readers and writers."""

import json

import pytest

from millstream.shared.avro.reading import datum_reader
from millstream.shared.avro.schemas import full_name, parse
from millstream.shared.avro.writing import datum_writer

TYPES = [
    json.dumps({"type": "fixed", "name": name, "size": size})
    for size, name in enumerate(["Id", "Plain", "a.Id", "b.Id", "a.b.Id"], 1)
]


def record_with(kind):
    return json.dumps({"type": "record", "name": "a.R", "fields": [{"name": "x", "type": kind}]})


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("Id", "a.Id"),
        ({"type": "Id"}, "a.Id"),
        ("Plain", "Plain"),
        (".Id", "Id"),
        ("b.Id", "b.Id"),
        ("a.b.Id", "a.b.Id"),
    ],
)
def test_only_a_name_without_a_dot_is_relative_to_the_enclosing_namespace(name, expected):
    root = parse(record_with(name), TYPES)
    found = root["fields"][0]["type"]
    assert full_name(found) == expected
    datum = {"x": bytes(found["size"])}
    assert datum_reader(root)(datum_writer(root)(datum)) == datum


def test_an_unknown_name_is_an_error_unless_the_schema_may_be_partial():
    with pytest.raises(ValueError, match=r"unknown type a\.Other"):
        parse(record_with("Other"), TYPES)
    assert parse(record_with("Other"), (), is_partial=True)["fields"][0]["type"] == {
        "type": "unknown"
    }


def test_a_writer_tells_branches_with_the_same_simple_name_apart():
    write = datum_writer(parse('["a.Id", "Id"]', TYPES))
    assert (write(("a.Id", b"abc")), write((".Id", b"a"))) == (b"\0abc", b"\2a")
