"""Lines of input as records, and the end of a log."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream import ConsumerRecord
from millstream_server.cli.commands.records.consume_progress import EndOfLog
from millstream_server.cli.commands.records.record_input import (
    JsonReader,
    LineReader,
    parse_headers,
)
from millstream_server.cli.records.record_format import record_object


@pytest.mark.parametrize(
    ("reader", "line", "expected"),
    [
        (LineReader(), b"hello\n", (None, b"hello")),
        (LineReader(), b"no feed", (None, b"no feed")),
        (LineReader(), b"\n", (None, b"")),
        (LineReader(), b"\xff\r\n", (None, b"\xff\r")),
        (LineReader(key=b"k"), b"v\n", (b"k", b"v")),
        (LineReader(key_delimiter=b":"), b"a:b:c\n", (b"a", b"b:c")),
        (LineReader(key_delimiter=b":"), b"abc\n", (None, b"abc")),
        (LineReader(key=b"k", key_delimiter=b":"), b"abc\n", (b"k", b"abc")),
        (LineReader(key_delimiter=b":"), b":v\n", (b"", b"v")),
        (LineReader(key_delimiter=b":", empty_is_null=True), b":\n", (None, None)),
    ],
)
def test_lines(reader: LineReader, line: bytes, expected: tuple[bytes | None, bytes | None]):
    assert reader.read(line) == expected


def test_headers():
    assert parse_headers(["a=1", "b=", "c", "d=x=y"]) == (
        ("a", b"1"),
        ("b", b""),
        ("c", None),
        ("d", b"x=y"),
    )
    with pytest.raises(ValueError, match="name=value"):
        parse_headers(["=1"])


BYTES = st.none() | st.binary(max_size=9) | st.text(max_size=9).map(str.encode)


@given(BYTES, BYTES, st.lists(st.tuples(st.text(max_size=5), BYTES), max_size=3))
def test_a_record_written_as_json_is_read_back_whole(key, value, headers):
    record = ConsumerRecord(("logs", 2, 7, 1234, key, value, tuple(headers), 3))
    line = json.dumps(record_object(record)).encode()
    assert JsonReader().read(line) == {
        "key": key,
        "value": value,
        "headers": headers or None,
        "partition": 2,
        "timestamp_ms": 1234,
    }


@pytest.mark.parametrize(
    ("line", "words"),
    [
        (b"hello", "Expecting value at column 1"),
        (b'{"message": "paid"}', 'no field "value"'),
        (b'{"key": "k"}', 'no field "value"'),
        (b'{"value": "caf\xe9"}', "not UTF-8"),
        ('{"value": "v"}'.encode("utf-16-le"), "UTF-16"),
        (b"\x28\xb5\x2f\xfd\x00", "zstd -dc"),
        pytest.param(b"[" * 100_000, "nested too deeply", id="deep"),
        (b'{"value": "", "timestampMs": 1767225600000000}', "not milliseconds"),
        (b"[]", "not a JSON object"),
        (b'{"value": 1}', "value is 1, not a string"),
        (b'{"valueBase64": "x"}', "not base64"),
        (b'{"value": "", "partition": -1}', "partition is -1"),
        (b'{"value": "", "timestampMs": "now"}', "timestampMs is 'now'"),
        (b'{"value": "", "headers": {"a": "b"}}', "headers is not a list"),
        (b'{"value": "", "headers": [{"value": "b"}]}', "name is None"),
    ],
)
def test_json_that_is_not_a_record_is_refused(line, words):
    with pytest.raises(ValueError, match=words):
        JsonReader().read(line)


@pytest.mark.parametrize("headers", [["a", "1", "b", None], {"a": "1", "b": None}])
def test_the_output_of_kcat_is_read(headers):
    line = {"partition": 1, "tstype": "create", "ts": 5, "key": "k", "payload": "v"}
    reader = JsonReader()
    assert reader.read(json.dumps({**line, "headers": headers}).encode()) == {
        "key": b"k",
        "value": b"v",
        "headers": [("a", b"1"), ("b", None)],
        "partition": 1,
        "timestamp_ms": 5,
    }
    assert not list(reader.notes())


def test_a_negative_timestamp_and_unknown_fields_are_dropped_with_a_note():
    reader = JsonReader()
    assert reader.read(b'{"value": "v", "timestampMs": -1, "Key": "k"}')["timestamp_ms"] is None
    untimed, unknown = reader.notes()
    assert "negative timestamp" in untimed
    assert "unknown fields: Key" in unknown


def test_the_end_is_reached_when_every_partition_is():
    end = EndOfLog({("t", 0): 3, ("t", 1): 2}, {("t", 0): 0, ("t", 1): 0})
    end.moved_to({("t", 0): 3, ("t", 1): 1, ("later", 0): 1})
    assert not end.is_reached()
    end.moved_to({("t", 1): 2})
    assert end.is_reached()


def test_an_empty_log_is_at_its_end():
    assert EndOfLog({("t", 0): 3, ("t", 1): 0}, {("t", 0): 3, ("t", 1): 0}).is_reached()


def test_a_partition_without_a_start_is_unfinished_until_its_position_is_known():
    end = EndOfLog({("t", 0): 0}, {})
    assert not end.is_reached()
    end.moved_to({("t", 0): 0})
    assert end.is_reached()


def test_reading_without_end_never_reaches_it():
    end = EndOfLog(None, {("t", 0): 0})
    end.moved_to({("t", 0): 1})
    assert not end.is_reached()


def test_a_member_waits_only_for_its_own_partitions():
    end = EndOfLog({("t", 0): 1, ("t", 1): 1}, {("t", 0): 0, ("t", 1): 0})
    assert not end.is_reached([])
    end.moved_to({("t", 0): 1})
    assert end.is_reached([("t", 0)])
    assert not end.is_reached([("t", 0), ("t", 1)])
