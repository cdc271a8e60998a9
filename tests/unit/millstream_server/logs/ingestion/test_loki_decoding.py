"""The decoding of Loki's pushes."""

import gzip
import zlib
from typing import NamedTuple

import pytest

from millstream.record import compression
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.loki import json_push, protobuf_push
from millstream_server.logs.ingestion.loki import push as limits
from millstream_server.logs.ingestion.loki.decoding import (
    DECOMPRESSED_BYTES_MAX,
    decode,
    decode_if_quick,
)
from millstream_server.logs.ingestion.loki.push import PAIRS_MAX, PushEntry
from tests.cluster.loki_pushes import as_json, as_protobuf


class PushStream(NamedTuple):
    labels: tuple[tuple[str, str], ...]
    entries: list[PushEntry]


NOW = 1_767_323_045_123_456_789
GOOD = ({"app": 'caf\xe9 "a",\n\\'}, [(NOW, " a\n", {"id": "7"}), (NOW + 1, "")])
DECODED = PushStream(
    tuple(GOOD[0].items()), [PushEntry(NOW, b" a\n", (("id", "7"),)), PushEntry(NOW + 1, b"")]
)
COMPRESSORS = [
    ("gzip", gzip.compress),
    ("deflate", zlib.compress),
    ("deflate", lambda data: zlib.compress(data, wbits=-15)),
]
SNAPPY = ("snappy", lambda data: compression.compress(compression.SNAPPY, data))
in_both_formats = pytest.mark.parametrize("encode", [as_json, as_protobuf])


def streams_of(push):
    return [PushStream(one.labels.pairs, list(one.columns.entries())) for one in push.streams]


def decoded(encode, *streams):
    return decode(encode(*streams), is_json=encode is as_json, encoding="")


def of_json(stream):
    return decode(b'{"streams": [%s]}' % stream, is_json=True, encoding="")


@in_both_formats
@pytest.mark.parametrize(("encoding", "compress"), [("", bytes), *COMPRESSORS])
def test_every_format_and_encoding_gives_the_same_streams(encode, encoding, compress):
    push = decode(compress(encode(GOOD)), is_json=encode is as_json, encoding=encoding)
    assert (streams_of(push), push.rejected) == ([DECODED], 0)


def test_protobuf_may_declare_its_snappy_compression():
    assert streams_of(decode(as_protobuf(GOOD), is_json=False, encoding="snappy")) == [DECODED]


def test_labels_have_the_escapes_of_go_and_may_have_quoted_names():
    text = r'{ a = "\303\xa9\u00e9\U0001F600\t", "b.c"="C:\Users", }'
    [stream] = streams_of(decoded(as_protobuf, (text, [(NOW, "")])))
    assert stream.labels == (("a", "éé\U0001f600\t"), ("b.c", r"C:\Users"))


def test_a_line_that_is_not_utf_8_keeps_its_bytes():
    expected = [PushStream((), [PushEntry(NOW, b"caf\xe9")])]
    assert streams_of(decoded(as_protobuf, ({}, [(NOW, b"caf\xe9")]))) == expected
    assert streams_of(of_json(b'{"values": [["%d", "caf\xe9"]]}' % NOW)) == expected


def test_json_may_have_extra_fields_half_a_surrogate_pair_and_values_that_are_not_strings():
    push = of_json(rb'{"values": [[%d, "\ud83d", {"a": [1]}]], "x": 1, "stream": {"b": 2}}' % NOW)
    assert streams_of(push) == [
        PushStream((("b", "2"),), [PushEntry(NOW, rb"\ud83d", (("a", "[1]"),))])
    ]


@pytest.mark.parametrize(("line", "stored"), [(None, b""), (7, b"7"), ({"a": 1}, b'{"a": 1}')])
def test_a_line_that_is_not_a_string_is_stored_as_json(line, stored):
    assert streams_of(decoded(as_json, ({}, [(NOW, line)]))) == [
        PushStream((), [PushEntry(NOW, stored)])
    ]


@in_both_formats
def test_pairs_without_a_name_or_beyond_the_limit_are_kept(encode):
    pairs = {f"a{n}": "b" for n in range(PAIRS_MAX + 1)}
    [stream] = streams_of(decoded(encode, (pairs, [(NOW, "", pairs), (NOW, "", {"": "b"})])))
    assert stream.labels[-2:] == (("a255", "b"), ("_overflow", '{"a256": "b"}'))
    assert [entry.metadata for entry in stream.entries] == [stream.labels, (("_", "b"),)]


def test_the_unescaped_labels_of_winston_are_accepted():
    text = r'{level="info",a b="say "hi", twice",dir="C:\"}'
    [stream] = streams_of(decoded(as_protobuf, (text, [(NOW, "")])))
    assert dict(stream.labels) == {"level": "info", "a b": 'say "hi", twice', "dir": "C:\\"}


def test_a_json_entry_may_have_many_megabytes():
    text = "x" * 5_000_000
    [stream] = streams_of(decoded(as_json, ({}, [(NOW, text, {"a": text})])))
    assert stream.entries == [PushEntry(NOW, text.encode(), (("_overflow", f'{{"a": "{text}"}}'),))]


def test_the_older_json_format_keeps_the_nanoseconds():
    entry = b'{"ts": "2026-01-02T04:04:05.123456789+01:00", "line": "a"}'
    push = of_json(rb'{"labels": "{a=\"b\"}", "entries": [%s]}' % entry)
    assert streams_of(push) == [PushStream((("a", "b"),), [PushEntry(NOW, b"a")])]


@in_both_formats
@pytest.mark.parametrize(
    ("labels", "entry", "problem"),
    [
        ({}, (NOW // 10**6, "a"), "send nanoseconds"),
        ({}, (2**63, "a"), "send nanoseconds"),
        ('{a=~"b"}', (NOW, "a"), "do not have the form"),
        ('{a="b" c="d"}', (NOW, "a"), "do not have the form"),
    ],
)
def test_an_invalid_line_is_counted_and_the_others_are_kept(encode, labels, entry, problem):
    push = decoded(encode, (labels, [entry]), GOOD)
    assert (streams_of(push), push.rejected) == ([DECODED], 1)
    assert problem in push.first_problem


@pytest.mark.parametrize(
    "entry", [b"7", b'["noon", "a"]', b"[tru]", b"[" * 9_999 + b"]" * 9_999], ids=len
)
def test_an_entry_of_the_wrong_form_does_not_affect_its_stream(entry):
    push = of_json(b'{"values": [%s, ["%d", "a"]]}' % (entry, NOW))
    assert (streams_of(push), push.rejected) == ([PushStream((), [PushEntry(NOW, b"a")])], 1)


@pytest.mark.parametrize(
    ("body", "is_json", "encoding", "problem"),
    [
        (b'{"message": "a"}', True, "", 'no field "streams"'),
        (b'{"streams": [{"value": []}]}', True, "", 'no field "values"'),
        (b'{"streams": [', True, "", "not a push in JSON"),
        (b'{"streams": []}', False, "", "send content-type: application/json"),
        (b'{"streams": []}', True, "deflate", "not a push in JSON"),
        (b"", True, "br", "content-encoding must be"),
    ],
)
def test_a_malformed_body_is_rejected(body, is_json, encoding, problem):
    with pytest.raises(ServiceError, match=problem) as raised:
        decode(body, is_json=is_json, encoding=encoding)
    assert raised.value.reason == Reason.INVALID_REQUEST


@pytest.mark.slow
@pytest.mark.parametrize(("encoding", "compress"), [SNAPPY, *COMPRESSORS])
def test_a_body_may_not_expand_beyond_the_limit(encoding, compress):
    with pytest.raises(ServiceError, match="MiB after decompression"):
        decode(compress(bytes(DECOMPRESSED_BYTES_MAX + 1)), is_json=True, encoding=encoding)


@in_both_formats
def test_long_labels_may_not_be_repeated_without_limit(encode):
    with pytest.raises(ServiceError, match="counted once per line"):
        decoded(encode, ({"a": "b" * 60_000}, [(NOW, "")] * 5_000))


@in_both_formats
def test_the_number_of_entries_is_limited(encode, monkeypatch):
    monkeypatch.setattr(limits, "PARTS_MAX", 100)
    with pytest.raises(ServiceError, match="exceeds 100 streams, entries"):
        decoded(encode, ({}, [(NOW, "")] * 100))


@in_both_formats
def test_usual_entries_of_a_large_stream_are_not_decoded_one_at_a_time(encode, monkeypatch):
    monkeypatch.delattr(json_push, "_entry")
    monkeypatch.delattr(protobuf_push, "_entry")
    entries = [(NOW + n, f"{n} {'é' * 200}", {"id": str(n)}) for n in range(2_000)]
    [stream] = streams_of(decoded(encode, ({}, entries)))
    assert [entry.line.decode() for entry in stream.entries] == [line for _, line, _ in entries]


@in_both_formats
def test_the_event_loop_decodes_only_pushes_that_are_quick_to_decode(encode):
    def quickly(*streams):
        return decode_if_quick(encode(*streams), is_json=encode is as_json, encoding="")

    assert streams_of(quickly(GOOD)) == [DECODED]
    assert quickly(({}, [(NOW, "a" * 300_000)])) is None
    assert quickly(({}, [(NOW, "")] * 5_000)) is None
    assert quickly(({}, [(7, "")] * 1_000)) is None
    assert quickly(({"a": "b" * 5_000}, [(NOW, "")])) is None
