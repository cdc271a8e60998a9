"""The lines of ``journalctl --output=json`` become the lines that are stored."""

import json

import pytest

from millstream_server.installer import systemd
from millstream_server.shipper.journal.entries import (
    OWN_UNIT,
    has_hole,
    is_consecutive,
    is_same_entry,
    parse_entry,
)

CURSOR = "s=3820dfe3;i=2;b=11111111;m=1e8480;t=6479f722a2240;x=bbb62950132ba453"


def entry_with(**fields):
    address = {"__CURSOR": CURSOR, "__REALTIME_TIMESTAMP": "5000999", "__SEQNUM": "2"}
    return parse_entry(json.dumps(fields | address).encode())


def test_a_stored_line_has_the_time_the_message_and_the_sorted_fields():
    entry = entry_with(_PID="7", TAG=["a", [98, 10]], MESSAGE="hello", PRIORITY=["3", "6"])
    assert (entry.cursor, entry.time_ms) == (CURSOR, 5000)
    assert entry.line() == (
        b'{"__REALTIME_TIMESTAMP":"5000999","MESSAGE":"hello","PRIORITY":"3","TAG":["a","b\\n"],'
        b'"_PID":"7"}'
    )


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({}, ""),
        ({"MESSAGE": []}, ""),
        ({"MESSAGE": list("é\x1b".encode())}, "é\x1b"),
        ({"MESSAGE": [97, 255, 0]}, "a\\xff\0"),
        ({"MESSAGE": ["first", [98]]}, "first\nb"),
    ],
)
def test_a_missing_binary_or_repeated_message_becomes_one_text(fields, message):
    assert entry_with(**fields).fields["MESSAGE"] == message


@pytest.mark.parametrize("value", [None, [256], ["a", 1], [1, "a"], {}])
def test_a_value_that_journalctl_never_prints_is_rejected(value):
    with pytest.raises(ValueError, match=r"Error|range"):
        entry_with(MESSAGE=value)


@pytest.mark.parametrize("printed", [b"", b"-- No entries --", b'{"MESSAGE":"no cursor"}'])
def test_a_line_that_is_no_entry_is_rejected(printed):
    with pytest.raises(ValueError, match="Error"):
        parse_entry(printed)


def test_an_entry_keeps_its_identity_in_another_journal_file():
    assert is_same_entry(CURSOR, CURSOR.replace("s=3820dfe3;i=2", "s=ff;i=9"))
    assert not is_same_entry(CURSOR, CURSOR.replace("x=b", "x=c"))
    assert not is_same_entry("one", "other")


def test_only_the_messages_of_the_shipper_are_its_own():
    assert entry_with(_SYSTEMD_UNIT=OWN_UNIT).is_from_shipper(7, 9000)
    assert entry_with(_PID="7").is_from_shipper(7, 5000)
    assert not entry_with(_PID="7").is_from_shipper(7, 5001), "an earlier process had this id"
    assert not entry_with(UNIT=OWN_UNIT, _PID="1").is_from_shipper(7, 0)


def test_entries_are_consecutive_if_their_hexadecimal_sequence_numbers_are():
    assert is_consecutive("s=a1;i=f;b=1", "s=b2;i=10;b=1")
    assert not is_consecutive("s=a1;i=9;b=1", "s=a1;i=10;b=1")
    assert not is_consecutive(CURSOR, CURSOR)
    assert not is_consecutive(CURSOR, "another format")


@pytest.mark.parametrize(
    ("following", "is_hole"),
    [
        ("s=a1;i=11;b=1", True),
        ("s=a1;i=10;b=1", False),
        ("s=a1;i=2;b=1", False),
        ("s=b2;i=11;b=1", False),
        ("s=a1;i=11;b=2", False),
        ("another format", False),
    ],
)
def test_only_a_forward_jump_within_a_boot_and_a_sequence_is_a_hole(following, is_hole):
    assert has_hole("s=a1;i=f;b=1", following) == is_hole


def test_the_unit_may_read_the_journal():
    assert "\nSupplementaryGroups=systemd-journal\n" in systemd.unit_text(OWN_UNIT)
