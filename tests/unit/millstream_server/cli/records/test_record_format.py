"""The output format of records."""

import io
import json
from typing import NamedTuple

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from millstream_server.cli.invocation.output import Output
from millstream_server.cli.records.record_columns import RecordColumns, columns_of
from millstream_server.cli.records.record_format import (
    JsonFormat,
    RecordFormat,
    record_object,
    unescape,
)
from millstream_server.cli.records.record_output import RecordWriter


class Read(NamedTuple):
    topic: str = "logs"
    partition: int = 2
    offset: int = 41
    timestamp_ms: int = 1_700_000_000_000
    key: bytes | None = b"k"
    value: bytes | None = b"v\xff"
    headers: tuple[tuple[str, bytes | None], ...] = (("a", b"1"), ("b", None))
    leader_epoch: int = 3


def render(form: RecordFormat | JsonFormat, *records: Read) -> bytes:
    return b"".join(map(form.render, columns_of(records)))


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("%v\\n", b"v\xff\n"),
        ("%t %p %o %k", b"logs 2 41 k"),
        ("%K/%V/%S", b"1/2/2"),
        ("%h", b"a=1,b="),
        ("%T %d %e", b"1700000000000 2023-11-14T22:13:20.000Z 3"),
        ("100%% \\t\\x41\\\\", b"100% \tA\\"),
        ("ünï", "ünï".encode()),
        ("%%b%o%%d%v%%", b"%b41%dv\xff%"),
        ("", b""),
    ],
)
def test_formats(text: str, expected: bytes):
    assert render(RecordFormat(text), Read()) == expected
    assert render(RecordFormat(text), Read(), Read()) == 2 * expected


def test_null_and_empty_can_be_distinguished():
    form = RecordFormat("%k|%K|%v|%V", null=b"NULL")
    assert render(form, Read(key=None, value=b"")) == b"NULL|-1||0"
    assert render(RecordFormat("%v;", null=b"-"), Read(value=None), Read(value=b"")) == b"-;;"
    assert render(RecordFormat("%k%v"), Read(key=None, value=None)) == b""


@pytest.mark.parametrize("text", ["%", "%q", "\\q", "\\x4", "\\xzz", "\\"])
def test_unknown_verbs_and_escapes_are_refused(text: str):
    with pytest.raises(ValueError, match=r"unknown|not a byte"):
        RecordFormat(text)


def test_escapes_of_delimiters():
    assert unescape("\\t") == b"\t"
    assert unescape("::") == b"::"


def test_json_keeps_bytes_that_are_not_text():
    assert record_object(Read()) == {
        "topic": "logs",
        "partition": 2,
        "offset": 41,
        "timestampMs": 1_700_000_000_000,
        "key": "k",
        "valueBase64": "dv8=",
        "headers": [{"name": "a", "value": "1"}, {"name": "b", "value": None}],
        "leaderEpoch": 3,
    }
    assert record_object(Read(key=None, headers=()))["key"] is None


@pytest.mark.parametrize(
    ("form", "expected"),
    [
        (RecordFormat("%k %K %v %V [%h] %o\\n", null=b"%d"), b"%d -1 %d -1 [] 7\n"),
        (
            JsonFormat(),
            b'{"topic": "t", "partition": 0, "offset": 7, "timestampMs": 5, "key": null, '
            b'"value": null, "leaderEpoch": 1}\n',
        ),
    ],
)
def test_absent_columns_are_printed_as_nulls(form: RecordFormat | JsonFormat, expected: bytes):
    assert form.render(RecordColumns("t", 0, 1, range(7, 8), [5], None, None, None)) == expected


@pytest.mark.parametrize(
    ("text", "keys", "headers"),
    [("%v %%k", False, False), ("%k", True, False), ("%K", True, False), ("%h", False, True)],
)
def test_a_format_names_the_columns_that_it_uses(text: str, keys: bool, headers: bool):
    form = RecordFormat(text)
    assert (form.uses_keys, form.uses_headers) == (keys, headers)


DATA = st.none() | st.binary(max_size=4) | st.text(max_size=4).map(str.encode)
RECORDS = st.builds(
    Read,
    partition=st.integers(0, 1),
    timestamp_ms=st.integers(-(2**63), 2**63 - 1),
    key=DATA,
    value=DATA,
    headers=st.lists(st.tuples(st.text(max_size=2), DATA), max_size=2).map(tuple),
    leader_epoch=st.integers(0, 1),
)
SPECIAL = "".join(map(chr, [*range(0x100), 0x2028, 0x2029, 0xFEFF, 0x1F600]))


@given(st.lists(RECORDS, max_size=6))
@example([Read(value=SPECIAL.encode(), headers=((SPECIAL, SPECIAL.encode()),))])
def test_json_lines_match_the_standard_library(records: list[Read]):
    lines = [json.dumps(record_object(one), ensure_ascii=False) + "\n" for one in records]
    assert render(JsonFormat(), *records) == "".join(lines).encode()


def test_json_is_written_in_the_encoding_of_stdout():
    written = io.BytesIO()
    output = Output(form="jsonl", stdout=io.TextIOWrapper(written, "latin-1"))
    RecordWriter(output, RecordFormat("")).write(columns_of([Read(value="ü".encode())]))
    assert b'"value": "\xfc"' in written.getvalue()
