"""An entry that exceeds a record becomes several lines of valid JSON."""

import json

import pytest

from millstream_server.shipper.journal.long_entries import lines_of
from tests.unit.millstream_server.shipper.journal.test_journal_entries import entry_with

LONG = 'é "tea"\x01\\ 😀,' * 500


def divided(bytes_max=1000, **fields):
    lines = lines_of(entry_with(PRIORITY="3", **fields), bytes_max)
    assert len(lines) > 1
    assert max(map(len, lines)) <= bytes_max
    return list(map(json.loads, lines))


def joined(objects, name):
    return "".join(each[name] for each in objects)


@pytest.mark.parametrize("bytes_max", [250, 1000, 5000])
@pytest.mark.parametrize("message", [LONG, "\0" * 9000, "😀" * 9000, "{" * 9000], ids=len)
def test_the_pieces_of_a_message_keep_the_other_fields(message, bytes_max):
    lines = divided(bytes_max, MESSAGE=message, TAG=["a", "b"])
    assert joined(lines, "MESSAGE") == message
    assert all((line["PRIORITY"], line["TAG"]) == ("3", ["a", "b"]) for line in lines)


def test_the_pieces_of_other_long_fields_keep_the_message():
    lines = divided(MESSAGE="dumped core", COREDUMP=LONG, TAG=["a", LONG])
    assert joined(lines, "COREDUMP") == "".join(line["TAG"][1] for line in lines) == LONG
    assert {line["MESSAGE"] for line in lines} == {"dumped core"}


def test_each_piece_of_a_message_in_json_is_json_with_the_short_values():
    event = {"msg": "failed", "request": {"body": LONG, "user": "bob"}, "level": "error"}
    events = [json.loads(line["MESSAGE"]) for line in divided(MESSAGE=json.dumps(event))]
    assert "".join(each["request"].pop("body") for each in events) == LONG
    assert all(each == event | {"request": {"user": "bob"}} for each in events)


def test_a_long_array_in_a_message_is_divided_as_text():
    event = {"msg": "failed", "rows": [{"id": number} for number in range(500)]}
    events = [json.loads(line["MESSAGE"]) for line in divided(MESSAGE=json.dumps(event))]
    assert joined(events, "rows") == json.dumps(event["rows"])
    assert {each["msg"] for each in events} == {"failed"}


def test_an_entry_whose_field_names_fill_a_record_is_divided_as_text():
    fields = {f"FIELD_{number}": "a" for number in range(200)}
    assert fields.items() <= json.loads(joined(divided(**fields), "MESSAGE")).items()
