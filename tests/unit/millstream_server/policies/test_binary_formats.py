"""In a log topic, a mask overwrites a secret in binary data without a schema, and the data stays
valid. In any topic, it rejects binary data with the name of a secret."""

import json
import marshal
import pickle
import plistlib
import struct
from itertools import product
from random import Random

import pytest
from msgspec import msgpack

from millstream.record import parse_header
from millstream.shared.varints import encode_varint
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.masking.binary import CONTROL_BYTES, is_binary
from millstream_server.logs.masking.binary_parts import BinaryMask
from millstream_server.logs.masking.detectors import DETECTORS, card_digits
from millstream_server.logs.masking.rule import MaskRule
from millstream_server.policies.rewriting.appends import rewrite_appends
from millstream_server.policies.rewriting.messages import PolicyRule, TopicRules
from millstream_server.policies.screen import screen_for
from millstream_server.search.language.parser import parse_query
from millstream_server.storage.model.appends import IncomingBatch
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.stored_batches import records_in, stored_batch

EVERYTHING = MaskRule("p", tuple(DETECTORS))
PASSWORDS = MaskRule("p", ("email", "password"))
# The secret stands between « and ».
TEXTS = [
    "«bo@shop.org»",
    "«ann.miller.of.the.accounting.department@example.com»",
    "paid with «4111111111111111»",
    "«203.0.113.254»",
    "login password=«hunter2»",
    "Bearer «k3madeUp7xk3madeUp7x»",
    '{"password": "«a b»", "next": 1}',
    "password=null",
]


def protobuf(members):
    """The names are not stored. The numbers of the fields make tags that read as letters."""

    def encoded(number, value):
        if isinstance(value, int):
            return encode_varint(number << 3) + encode_varint(value)
        data = protobuf(value) if isinstance(value, dict) else value.encode()
        return encode_varint(number << 3 | 2) + encode_varint(len(data)) + data

    return b"".join(map(encoded, (1, 8, 2, 12), members.values()))


def protobuf_map(members):
    entries = (b"\n%c%s\x12%c%s" % (len(k), k, len(v), v) for k, v in encoded_pairs(members))
    return b"".join(b"\n%c%s" % (len(entry), entry) for entry in entries)


def cbor(value):
    def head(kind, number):
        if number < 24:
            return bytes([kind << 5 | number])
        if number >= 2**16:
            return bytes([kind << 5 | 27]) + number.to_bytes(8)
        return bytes([kind << 5 | 25]) + number.to_bytes(2)

    if isinstance(value, dict):
        return head(5, len(value)) + b"".join(cbor(k) + cbor(v) for k, v in value.items())
    return head(0, value) if isinstance(value, int) else head(3, len(value)) + value.encode()


def avro_map(members):
    items = [b"%c%s" % (2 * len(item), item) for pair in encoded_pairs(members) for item in pair]
    return b"%c%s\0" % (len(items), b"".join(items))


def bson(members):
    pairs = encoded_pairs(members)
    body = b"".join(b"\2%s\0%s%s\0" % (k, struct.pack("<i", len(v) + 1), v) for k, v in pairs)
    return struct.pack("<i", len(body) + 5) + body + b"\0"


def bincode(members):
    items = [struct.pack("<Q", len(one)) + one for pair in encoded_pairs(members) for one in pair]
    return struct.pack("<Q", len(members)) + b"".join(items)


def encoded_pairs(members):
    return [(name.encode(), value.encode()) for name, value in members.items()]


def nested(members):
    return msgpack.encode({"body": msgpack.encode(members)})


def cbor_sequence(members):
    return cbor({"n": 1}) + cbor(members)


def delimited(members):
    return encode_varint(len(message := protobuf_map(members))) + message


def text_pickle(members):
    return pickle.dumps(members, protocol=0)


def java_strings(members):
    items = [item for pair in encoded_pairs(members) for item in pair]
    return b"\xac\xed\0\5" + b"".join(b"t" + len(item).to_bytes(2) + item for item in items)


WITH_NAMES = [msgpack.encode, cbor, protobuf_map, avro_map, bson, bincode, pickle.dumps, nested]
WITH_NAMES += [cbor_sequence, delimited, text_pickle, marshal.dumps, java_strings]
WITH_UNKNOWN_FORMAT = [avro_map, bson, bincode, marshal.dumps, java_strings]


def sent_and_stored(text):
    before, _, rest = text.partition("«")
    secret, _, after = rest.partition("»")
    return before + secret + after, before + "*" * len(secret) + after


def fate(value, mask=EVERYTHING, *, key=None, headers=(), is_log_topic=True, passes=False):
    """Return "rejected" or the stored parts. A list, columns and the screen must all agree."""
    rules = TopicRules("t", (PolicyRule("p", "", 1.0, mask, passes),), is_log_topic=is_log_topic)
    sent = key, value, list(headers)
    fates = []
    for other_count in (40, 0):
        records = [sent, *[(None, b"text", [])] * other_count]
        batch = stored_batch([(row, NOW_MS, *parts) for row, parts in enumerate(records)])
        [result] = rewrite_appends(rules, [[batch]])
        if result.rejected:
            fates.append("rejected")
        else:
            (_, _, own_key, own_value, own_headers), *_ = records_in(*(result.batches or [batch]))
            fates.append((own_key, own_value, list(own_headers)))
    assert fates[0] == fates[1]
    if fates[0] != sent and (screen := screen_for(rules, lambda _: False)):
        assert not screen.passes([IncomingBatch(batch, parse_header(batch))])
    return fates[0]


def matches(query, value):
    return parse_query(query).matches(ParsedLine("t", None, value, ()))


@pytest.mark.parametrize("text", TEXTS)
@pytest.mark.parametrize(
    "encode", [protobuf, msgpack.encode, cbor, nested, cbor_sequence, text_pickle]
)
def test_only_the_secret_is_overwritten_whatever_surrounds_it(encode, text):
    def record(text, other):
        return encode({"a": text, "b": other, "status": 900, "inner": {"c": text, "d": 7}})

    for other in ("Berlin", "x" * 48, 65):
        sent, stored = (record(each, other) for each in sent_and_stored(text))
        assert fate(sent) == (None, stored, [])
        assert fate(stored) == (None, stored, [])
        assert fate(b"", key=sent, headers=[("h", sent)]) == (stored, b"", [("h", stored)])


@pytest.mark.parametrize("text", TEXTS[:6])
@pytest.mark.parametrize("encode", [avro_map, bson, bincode, pickle.dumps])
def test_the_lengths_of_an_unknown_format_stay_valid(encode, text):
    sent, stored = (encode({"note": each, "city": "Berlin"}) for each in sent_and_stored(text))
    assert fate(sent) == (None, stored, [])
    assert fate(stored) == (None, stored, [])


@pytest.mark.parametrize(
    "encode",
    [lambda text: protobuf({"a": text}), lambda text: cbor({"to": text}), msgpack.encode],
    ids=["Protobuf", "CBOR", "MessagePack"],
)
def test_a_known_format_is_binary_without_any_control_byte(encode):
    sent, stored = map(encode, sent_and_stored(TEXTS[0]))
    assert not set(sent) & set(CONTROL_BYTES)
    assert fate(sent) == (None, stored, [])
    assert fate(sent, is_log_topic=False) == "rejected"


@pytest.mark.parametrize(
    "text",
    [
        b"\nTraceback (most recent call last):",
        b"\n\tat com.example.Shop",
        b"(dp0\nis no pickle",
        b"cart is empty.",
        "«Bonjour»".encode("latin-1"),
        "邮箱".encode("gbk") + b"x" * 16,
        ("ل" * 67).encode(),
    ],
)
def test_text_that_begins_like_a_format_is_not_binary(text):
    assert not is_binary(text, is_log_topic=False)


def test_a_line_that_is_protobuf_by_chance_loses_its_secret():
    sent, stored = (
        b"\n" + each.encode().ljust(ord("p") + 1) for each in sent_and_stored("password=«hunter2»")
    )
    assert is_binary(sent, is_log_topic=False)
    assert fate(sent) == (None, stored, [])


def test_a_nested_message_may_begin_with_a_printable_tag():
    sent, stored = (
        b'\x12/"\x0b%sr ' % each.encode() + b"x" * 32 for each in sent_and_stored(TEXTS[0])
    )
    assert fate(sent)[1] == stored


def test_a_message_may_have_only_a_nested_one_with_a_printable_tag_and_length():
    def message(text):
        inner = protobuf({"a": text, "b": "x" * 48, "c": 900})
        return b"J%c%s" % (len(inner), inner)

    sent, stored = map(message, sent_and_stored(TEXTS[1]))
    assert fate(sent)[1] == stored


def test_avro_may_end_with_a_number_that_reads_as_text():
    record = b"P\x06Ann6%s\x0cBerlin*"
    assert fate(record % b"ann.miller.shop@example.com")[1] == record % (b"*" * 27)


def test_json_in_a_string_stays_valid():
    _, stored, _ = fate(msgpack.encode(['{"card": 4111111111111111, "password": 7}']))
    assert json.loads(msgpack.decode(stored)[0]) == {"card": "*" * 14, "password": 0}


def test_a_secret_in_an_array_of_numbers_is_overwritten():
    assert fate(msgpack.encode(list(b"bo@shop.org")))[1] == msgpack.encode(list(b"*" * 11))


def fixed_64(members):
    return b"".join(b"\t" + struct.pack("<Q", value) for value in members.values())


def in_protobuf(members):
    return protobuf({"a": "shop", "b": 7, "c": 900, "d": {"e": 1, "f": 2, "g": 3} | members})


NAMED_INTEGERS = [msgpack.encode, cbor, nested, cbor_sequence, pickle.dumps, text_pickle]


@pytest.mark.parametrize("encode", [*NAMED_INTEGERS, in_protobuf, fixed_64])
@pytest.mark.parametrize(
    "card", [4111111111111111, 378282246310005, 30569309025904, 6759649826438453]
)
def test_a_card_number_as_an_integer_is_rejected(encode, card):
    data = encode({"card": card})
    mask = MaskRule("p", ("card-number",))
    assert fate(data, mask) == fate(data, mask, is_log_topic=False) == "rejected"
    assert fate(b"", mask, key=data) == fate(b"", mask, headers=[("h", data)]) == "rejected"
    assert fate(data, mask, passes=True) == fate(data, PASSWORDS) == (None, data, [])
    assert matches("secret=<card-number>", data)


@pytest.mark.parametrize("encode", [*NAMED_INTEGERS, in_protobuf, fixed_64])
def test_ids_and_times_as_integers_are_accepted(encode):
    for number in (4111111111111112, 1736462000123, 1736462000123456, 4111111111111111110):
        assert fate(data := encode({"id": number})) == (None, data, [])


@pytest.mark.parametrize("encode", [*NAMED_INTEGERS, in_protobuf, fixed_64])
def test_the_lowest_and_highest_card_numbers_of_each_issuer_are_found_as_integers(encode):
    mask = BinaryMask(("card-number",), (), ())
    for prefix, size, digit in product(range(100, 1000), range(9, 16), "09"):
        for last in range(10):
            if card := card_digits(f"{prefix}{digit * size}{last}".encode()):
                data = encode({"card": int(card)})
                assert mask.may_find_among([data], data), card


def test_a_card_number_below_the_levels_that_the_screen_reads_is_rejected():
    data = 4111111111111111
    for _ in range(6):
        assert fate(data := msgpack.encode({"body": data})) == "rejected"


def test_ordinary_binary_data_needs_no_worker():
    rules = TopicRules("t", (PolicyRule("p", "", 1.0, MaskRule("p", ("card-number",))),))
    values = [encode({"city": "Amsterdam", "state": "DELIVERED"}) for encode in WITH_NAMES]
    values += [struct.pack("<qdq", 7, 1.5, 4111111111111112), Random(1).randbytes(500)]
    # A pickle of protocol 0 has decimal digits, which are screened as text.
    for encode in {*NAMED_INTEGERS, in_protobuf, fixed_64} - {text_pickle}:
        values += [encode({"n": number}) for number in (1736462000123456, 4111111111111112)]
    for value in values:
        batch = stored_batch([(0, NOW_MS, None, value, [])])
        screen = screen_for(rules, lambda _: False)
        assert screen.passes([IncomingBatch(batch, parse_header(batch))]), value


@pytest.mark.parametrize("encode", NAMED_INTEGERS)
def test_the_name_of_an_id_exempts_its_integer_as_in_json(encode):
    data = encode({"span_id": 4111111111111111})
    assert fate(data) == (None, data, [])
    assert fate(encode({"span_id": 1, "n": 4111111111111111})) == "rejected"


@pytest.mark.parametrize("regex", [r"^\d{4}$", r"pin\C(\d+)"])
def test_an_expression_matches_within_a_string_and_across_strings(regex):
    mask = MaskRule("p", regexes=(regex,))
    assert fate(msgpack.encode({"pin": "1234"}), mask)[1] == msgpack.encode({"pin": "****"})
    assert fate(msgpack.encode({"pin": "1234"}), mask, is_log_topic=False) == "rejected"


def test_a_binary_key_or_header_with_a_masked_name_is_overwritten_whole():
    mask = MaskRule("p", fields=("key", "pin"))
    stored = fate(b"", mask, key=b"\1\2\3", headers=[("pin", b"\4\5")])
    assert stored == (b"***", b"", [("pin", b"**")])


@pytest.mark.parametrize("is_log_topic", [False, True])
@pytest.mark.parametrize("encode", WITH_NAMES)
@pytest.mark.parametrize(
    "name", ["password", "DB_PASSWORD", "userPassword", "pw", "api key", "token", "ssn", "pin"]
)
def test_binary_data_with_a_secrets_name_is_rejected(name, encode, is_log_topic):
    mask = MaskRule("p", tuple(DETECTORS), ("ssn", "user.pin"))
    data = encode({"user": "ann", name: "hunter2-x9", "city": "Berlin"})
    assert fate(data, mask, is_log_topic=is_log_topic) == "rejected"
    assert fate(b"", mask, key=data, is_log_topic=is_log_topic) == "rejected"
    assert fate(b"", mask, headers=[("h", data)], is_log_topic=is_log_topic) == "rejected"


@pytest.mark.parametrize("encode", [delimited, avro_map, bson, marshal.dumps, java_strings])
@pytest.mark.parametrize("name", ["token", "db_password", "the_database_password"])
def test_a_name_is_rejected_whatever_the_lengths_around_it_read_as(name, encode):
    for size in (1, 9, 16, 24, 25, 27, 29, 48):
        assert fate(encode({name: "x" * size}), MaskRule("p", fields=(name,))) == "rejected"


def property_list(members):
    return plistlib.dumps(members, fmt=plistlib.FMT_BINARY)


def ruby_marshal(members):
    pairs = encoded_pairs(members)
    items = (b':%c%sI"%c%s\6:\6ET' % (len(k) + 5, k, len(v) + 5, v) for k, v in pairs)
    return b"\4\b{%c%s" % (len(pairs) + 5, b"".join(items))


@pytest.mark.parametrize(
    ("encode", "name"),
    [
        *product([property_list, ruby_marshal], ["password", "db_password"]),
        *product(
            [avro_map, marshal.dumps, java_strings],
            ["password", "db password", "my very password", "password_of_the_password"],
        ),
    ],
)
def test_a_name_is_rejected_if_the_start_of_its_value_reads_as_the_rest_of_a_word(encode, name):
    for size in (7, 23, 24, 33, 49):
        assert fate(encode({"n": "", name: "x" * size}), PASSWORDS) == "rejected"


@pytest.mark.parametrize("encode", WITH_NAMES)
@pytest.mark.parametrize(
    "text",
    ["customer1@example.com", "customer@example.com", "customers", "customer-7", "passwordless"],
)
def test_a_word_that_only_begins_with_a_name_is_accepted(encode, text):
    mask = MaskRule("p", ("password",), ("customer",))
    for members in ({"to": text, "city": "Berlin"}, {text: "1"}, {"m": f"we like {text} a lot"}):
        assert fate(data := encode(members), mask) == (None, data, [])


@pytest.mark.parametrize("encode", WITH_NAMES)
def test_a_sentence_with_a_name_is_accepted_only_if_the_format_shows_its_end(encode):
    data = encode({"user": "ann", "m": "password is wrong"})
    assert fate(data) == ("rejected" if encode in WITH_UNKNOWN_FORMAT else (None, data, []))


@pytest.mark.parametrize(
    "line",
    [
        b"\0\0\0\0\0\0password reset failed",
        b"8=FIX.4.4\x0135=5\x0158=Invalid password\x0110=062\x01",
        "Ungültiges password für Jörg\a".encode("latin-1"),
        b"\x1b[31mpassword\x1b[0m expired\b\b\b",
    ],
)
def test_a_line_with_several_stray_bytes_may_mention_a_name(line):
    assert fate(line) == (None, line, [])


@pytest.mark.parametrize("encode", WITH_NAMES)
def test_other_names_are_accepted(encode):
    mask = MaskRule("p", tuple(DETECTORS), ("account.pin",))
    members = {"token_count": "7", "session": "short", "pin": "1"}
    assert fate(encode(members), mask) == (None, encode(members), [])
    assert fate(encode({"session": "k3madeUp7xq0zw5v1n8m", "a": "b"}), mask) == "rejected"


def test_a_passed_record_with_a_name_loses_its_other_secrets():
    sent, stored = (msgpack.encode({"password": "x", "to": to}) for to in sent_and_stored(TEXTS[0]))
    assert fate(sent, passes=True) == (None, stored, [])


@pytest.mark.parametrize(
    "text",
    [
        "password=«hunter2»",
        " password=«hunter2» user=ann",
        " invalid password",
        " password reset for «bo@shop.org»",
        " 用户password错误 «bo@shop.org»",
        "«4111111111111111» was declined",
    ],
)
def test_no_line_is_lost_or_keeps_its_secret_because_of_a_stray_byte(text):
    sent, stored = (each.encode() for each in sent_and_stored(text))
    for byte in CONTROL_BYTES:
        for layout in (b"%c%%s" % byte, b"ERROR %%s%c" % byte, b"ERROR %%s%c again" % byte):
            assert fate(layout % sent) == (None, layout % stored, [])


def test_a_stray_byte_within_a_password_hides_no_part_of_it():
    for size in range(2, 40):
        sent = b"ERROR login password=%s\1cd" % (b"a" * size)
        assert fate(sent, PASSWORDS)[1] == b"ERROR login password=%s\1**" % (b"*" * size)


def test_compressed_data_has_no_names_by_chance():
    data = Random(1).randbytes(200_000)
    assert fate(data, MaskRule("p", ("password",), ("pin",))) == (None, data, [])


def test_a_search_finds_a_name_but_no_overwritten_value():
    assert matches("secret=<password>", msgpack.encode({"password": "hunter2"}))
    assert matches("secret_field=<pin>", cbor({"pin": "1234"}))
    assert not matches("secret=<password>", msgpack.encode(["password=*******", 900]))


@pytest.mark.parametrize(
    ("rule", "is_affected"),
    [
        (PolicyRule("p", "secret=<password>", 0.0), False),
        (PolicyRule("p", "secret=<password>", 1.0, MaskRule("p", ("email",))), True),
        (PolicyRule("p", "NOT secret=<password>", 1.0, MaskRule("p", ("email",))), True),
    ],
)
def test_a_name_makes_no_stored_condition_drop_more_or_mask_less(rule, is_affected):
    value = msgpack.encode({"password": "x", "to": "bo@shop.org"})
    batch = stored_batch([(0, NOW_MS, None, value, [])])
    [result] = rewrite_appends(TopicRules("t", (rule,)), [[batch]])
    assert bool(result.batches) == is_affected
