"""A mask rejects or passes a record with a binary match, unless a log topic can overwrite it."""

import pytest

from millstream_server.logs.masking.binary import is_binary
from millstream_server.logs.masking.rule import MaskRule
from millstream_server.policies.binary_records import rejection_of
from millstream_server.policies.rewriting.appends import rewrite_appends
from millstream_server.policies.rewriting.messages import PolicyRule, TopicRules
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.stored_batches import records_in, stored_batch

EMAIL = b"bo@shop.org"
MASKED = b"MASKED-p"
OVERWRITTEN = b"*" * len(EMAIL)
AVRO = b"\0\0\0\0\1\x16bo@shop.org\x88\x0e"
PROTOBUF = b"\0\0\0\0\2\0\n\x0bbo@shop.org\x10\x84\x07"
GUID = b"\1" + bytes(range(16))
# Without a prefix or a control byte, only a header shows that this is Avro.
BARE = b"(someone@shop.example\x88\x41"
BINARY_RECORDS = {
    "Avro": (None, AVRO, []),
    "Protobuf": (None, PROTOBUF, []),
    "value with a header": (None, BARE, [("__value_schema_id", GUID)]),
    "key": (AVRO, b"text", []),
    "key with a header": (BARE, b"text", [("__key_schema_id", GUID)]),
    "header": (None, b"text", [("customer", AVRO)]),
}


@pytest.fixture(params=[0, 60], ids=["list", "columns"])
def store(request):
    """Returns the fate of a record that is sent between others."""

    def store(record, *, is_log_topic=False, passes=False, mask=None, first=()):
        mask = PolicyRule("p", "", 1.0, mask or MaskRule("p", ("email",)), passes_binary=passes)
        rules = TopicRules("t", (*first, mask), is_log_topic=is_log_topic)
        sent = [(None, EMAIL, [("a", b"b")])] * (1 + request.param) + [record, (None, b"last", [])]
        batch = stored_batch([(row, NOW_MS, *parts) for row, parts in enumerate(sent)])
        [result] = rewrite_appends(rules, [[batch]])
        found = {row: parts for row, _, *parts in records_in(*(result.batches or [batch]))}
        row = len(sent) - 2
        assert found.keys() | {row} == set(range(len(sent)))
        assert result.rejected in ((), (row,))
        assert sum(count.rejected_count for count in result.counts) == len(result.rejected)
        if row not in found:
            return "rejected" if result.rejected else "dropped"
        key, value, headers = found[row]
        stored = key, value, list(headers)
        return ("passed", stored) if any(count.passed_count for count in result.counts) else stored

    return store


@pytest.mark.parametrize("byte", range(256))
def test_only_control_bytes_other_than_whitespace_and_escape_are_binary(byte):
    is_control = (byte < 32 or byte == 127) and chr(byte) not in "\t\n\v\f\r\x1b"
    assert is_binary(b"text %c text" % byte, is_log_topic=False) == is_control
    assert not is_binary(b"text %c text" % byte, is_log_topic=True)


def test_a_messagepack_map_of_strings_is_binary_outside_of_log_topics():
    packed = b"\x81\xa5email\xafann@example.com"
    assert is_binary(packed, is_log_topic=False)
    assert not is_binary(packed, is_log_topic=True)
    assert not is_binary("Émile: ann@example.com".encode("latin-1"), is_log_topic=False)


@pytest.mark.parametrize("schema_id", [1, 65, 100_001, 0x6A00_13F7])
def test_a_schemas_prefix_is_binary_even_in_a_log_topic(schema_id):
    assert is_binary(b"\0" + schema_id.to_bytes(4) + b'{"a":1}', is_log_topic=True)


@pytest.mark.parametrize("start", [AVRO[:-2], PROTOBUF[6:-3]], ids=["Avro", "bare Protobuf"])
def test_an_address_is_found_whatever_length_or_tag_follows_it(store, start):
    for byte in b"\x10 028BJ_z\xc2":
        assert store((None, start + b"%c\x05Order" % byte, [])) == "rejected"


@pytest.mark.parametrize("is_log_topic", [False, True])
def test_a_secret_between_letters_is_found_in_each_binary_part(store, is_log_topic):
    bare = b" 4111111111111111B"
    prefixed = AVRO[:5] + bare
    for record in [
        (None, prefixed, []),
        (prefixed, b"text", []),
        (None, b"text", [("card", prefixed)]),
        (None, bare, [("__value_schema_id", GUID)]),
        (bare, b"text", [("__key_schema_id", GUID)]),
    ]:
        options = {"mask": MaskRule("p", ("card-number",)), "is_log_topic": is_log_topic}
        assert store(record, **options) == "rejected"
        assert store(record, passes=True, **options) == ("passed", record)
    assert store((bare, bare, [("card", bare)]), **options) == (bare, bare, [("card", bare)])


def test_a_log_line_with_a_stray_byte_keeps_its_word_boundaries(store):
    record = None, b"\x07\x0broot@db.dc1x", []
    assert store(record, is_log_topic=True) == record


@pytest.mark.parametrize("clean_count", [0, 60], ids=["list", "columns"])
@pytest.mark.parametrize(
    ("records", "parts"),
    [
        ([BINARY_RECORDS["Avro"]] * 2, "value"),
        ([BINARY_RECORDS["key"], BINARY_RECORDS["header"]], "key or header customer"),
        ([(None, b"", [("4111111111111111", AVRO)])], "header"),
        (
            [(None, b"", [(name, AVRO)]) for name in "abcd"],
            "header a or header b or header c or other part",
        ),
    ],
)
def test_a_rejection_names_the_parts_that_match(records, parts, clean_count):
    rules = TopicRules("t", (PolicyRule("p", "", 1.0, MaskRule("p", ("email",))),))
    sent = [(None, b"text", [])] * clean_count + records
    batch = stored_batch([(row, NOW_MS, *record) for row, record in enumerate(sent)])
    _, result = rewrite_appends(rules, [[batch], [batch]])
    assert f"p matches a binary {parts}, which" in str(rejection_of(result.counts, result.rejected))


@pytest.mark.parametrize(
    "address", ["müller@example.com", "andré@example.com", "Émile.Größe@bücher.example"]
)
def test_an_address_in_latin_1_is_masked_whole(store, address):
    line = b"f\xfcr %s gr\xfc\xdfe"
    assert store((None, line % address.encode("latin-1"), [])) == (None, line % MASKED, [])


@pytest.mark.parametrize("encoding", ["utf-8", "gbk"])
def test_a_chinese_word_before_an_address_stays(store, encoding):
    word = "邮箱".encode(encoding)
    assert store((None, word + EMAIL, [])) == (None, word + MASKED, [])


def test_a_digit_continues_a_host_name_in_text_next_to_a_binary_value(store):
    record = b"\x01ann@example.com", b"root@db.dc1", []
    assert store(record, passes=True) == ("passed", record)


@pytest.mark.parametrize("is_log_topic", [False, True])
@pytest.mark.parametrize("record", BINARY_RECORDS.values(), ids=BINARY_RECORDS)
def test_a_match_in_a_binary_part_rejects_or_passes_the_record(store, record, is_log_topic):
    assert store(record, is_log_topic=is_log_topic) == "rejected"
    assert store(record, is_log_topic=is_log_topic, passes=True) == ("passed", record)


@pytest.mark.parametrize(
    "record", [(AVRO[5:], b"", []), (None, AVRO[5:], []), (None, b"", [("h", AVRO[5:])])]
)
def test_control_bytes_reject_a_record_only_outside_of_log_topics(store, record):
    assert store(record) == "rejected"
    assert repr(store(record, is_log_topic=True)) == repr(record).replace("bo@shop.org", "*" * 11)


@pytest.mark.parametrize(
    "line",
    [
        b"\x07\x08 bell %s \x00\x7f",
        b"\0\0\0\0\0\0\0\0after a truncation %s",
        b"\0one stray zero %s",
        b"\0\0two stray zeros %s",
        "UTF-16".encode("utf-16-be") + b" %s",
        "日本語 %s".encode("shift-jis"),
    ],
)
def test_a_log_line_with_stray_bytes_or_in_shift_jis_is_overwritten(store, line):
    assert store((None, line % EMAIL, []), is_log_topic=True) == (None, line % OVERWRITTEN, [])


@pytest.mark.parametrize("zeros", range(1, 7))
@pytest.mark.parametrize(
    "start",
    [
        b"2027-01-04T17:00:00Z",
        b"[2027/01/04 17:00:00]",
        b"17:00:00.123",
        b"Jan  4 17:00:00 web",
        b"<14>Jan  4 17:00:00",
        b"10.0.0.7 - -",
        b"ERROR",
        b"\x1b[31m[WARN]\x1b[0m",
        b"level=info",
        b'{"@timestamp":1}',
    ],
)
def test_a_log_line_with_a_usual_start_is_text_after_any_number_of_zeros(start, zeros):
    assert not is_binary(bytes(zeros) + start + b" mail " + EMAIL, is_log_topic=True)


@pytest.mark.parametrize("zeros", [1, 2])
@pytest.mark.parametrize("start", ["café", "日本語", "a\tb"])
def test_any_utf_8_text_is_text_after_one_or_two_zeros(start, zeros):
    assert not is_binary(bytes(zeros) + start.encode() + b" " + EMAIL, is_log_topic=True)


@pytest.mark.parametrize(
    "payload",
    [b"&annabel@example.com", b'{"to":"bo@shop.org"}', b"<2027-01-04 mailing bo@shop.org"],
    ids=["Avro", "JSON", "Avro with a log line"],
)
def test_a_printable_payload_is_binary_after_the_prefix_of_any_small_id(payload):
    for schema_id in range(1, 2**16):
        assert is_binary(b"\0" + schema_id.to_bytes(4) + payload, is_log_topic=True), schema_id


@pytest.mark.parametrize("text", [b"\x1b[31m%s\x1b[0m\r\n\t", "café %s".encode("latin-1")])
def test_text_with_colors_or_in_another_encoding_is_masked_in_any_topic(store, text):
    assert store((None, text % EMAIL, [])) == (None, text % MASKED, [])


def test_the_text_parts_of_a_record_with_a_binary_value_are_masked(store):
    def record(address, value):
        return address, value, [("__value_schema_id", GUID), ("to", address)]

    assert store(record(EMAIL, b"\2\4")) == record(MASKED, b"\2\4")
    assert store(record(EMAIL, BARE), passes=True) == ("passed", record(MASKED, BARE))


def test_a_binary_key_is_not_even_replaced_as_a_whole(store):
    assert store((b"\0\0\0\7", b"", []), mask=MaskRule("p", fields=("key",))) == "rejected"


def test_a_dropped_record_is_not_rejected(store):
    drop = PolicyRule("d", "headers.noise=yes", 0)
    assert store((None, AVRO, [("noise", b"yes")]), first=[drop]) == "dropped"


def test_one_mask_rejects_a_record_even_if_another_passes_it(store):
    strict = PolicyRule("a", "", 1.0, MaskRule("a", regexes=(r"\x16bo",)))
    assert store((None, AVRO, []), passes=True, first=[strict]) == "rejected"
