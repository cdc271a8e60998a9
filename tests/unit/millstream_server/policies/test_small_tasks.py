"""A small task builds no columns, and stores the same records as a large one."""

from random import Random

import pytest

from millstream.record import parse_header
from millstream_server.logs.fields.loki.streams import PushedStream
from millstream_server.logs.formats import table
from millstream_server.logs.masking.detectors import DETECTORS
from millstream_server.logs.masking.rule import MaskRule
from millstream_server.logs.parsers.definitions.rule import ParserRule
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.policies.rewriting import appends
from millstream_server.policies.rewriting.messages import PolicyRule, RewriteResult, TopicRules
from millstream_server.policies.rewriting.records import listed
from tests.fakes.kafka_batches import NOW_MS
from tests.fakes.stored_batches import FORMATS, records_in, stored_batch

ADDRESS = b"ann@example.org"
SAMPLES = [sample.text.encode() for row in table.FORMATS for sample in row.samples]
TEXTS = [
    *(None, b"", b"plain", ADDRESS, b"\xff\0" + ADDRESS, b"to=ann%40example.org pin=12"),
    *(b"path=/healthz status=200", rb'{"path":"/he\u0061lthz","status":200}', b"pl\x1b[0main"),
    *(b"4111111111111111", b"password=hunter22", b"kim > ERROR denied", b"a=b trace_id=e5f1"),
    b'{"request_id": "r1",}',
]
HEADERS = [
    *([], [], PushedStream({"app": "shop"}).headers(5), [("level", b"error"), ("pin", None)]),
    *([("split_line", b"0123456789abcdef")], [("split_line", b"0000456789abcdef")]),
    *([("to", ADDRESS), ("pin", b"12")], [(ADDRESS.decode(), b""), ("password", b"a b")]),
]
CONDITIONS = [
    *("", "", "path=/healthz status=200", "level>=error", "NOT level=info", "service=shop"),
    *("plain", "key=plain", "topic=logs", "headers.pin=12", "user=kim", "status>=400"),
    *("@route=/healthz", "@bytes>40", "secret=<email>", ADDRESS.decode()),
]
MASKS = [
    MaskRule("all", tuple(DETECTORS)),
    MaskRule("hashed", ("email",), hash_key=b"key"),
    MaskRule("fields", fields=("pin", "user", "client", "key")),
    MaskRule("regex", regexes=(r"^\d\d$", "pl(ai)n")),
]
PARSER = ParserRule(
    name="p",
    alternatives=((),),
    expression=r"^(?P<user>\w+) > (?P<level>\w+) (?P<message>.*)",
    groups=(("user", "user"), ("level", "level"), ("message", "message")),
)
USUAL_RULES = TopicRules(
    "logs",
    (PolicyRule("all", "", 1.0, MASKS[0]), PolicyRule("health", "path=/healthz status=200", 0.0)),
    ParserSet([PARSER]).encoded,
)


def random_rules(random):
    rules = []
    for name in "abc":
        share = random.choice([0.0, 0.5, 1.0, 1.0])
        mask = random.choice(MASKS) if share == 1 else None
        rules.append(
            PolicyRule(name, random.choice(CONDITIONS), share, mask, random.random() < 0.7)
        )
    return TopicRules("logs", tuple(rules), random.choice([b"", USUAL_RULES.parsers]))


def random_batch(random):
    records = []
    for row in range(random.randint(1, 3)):
        key = random.choice([None, None, b"", b"plain", ADDRESS])
        value = random.choice(random.choice([SAMPLES, TEXTS]))
        records.append((row, NOW_MS + random.randrange(3), key, value, random.choice(HEADERS)))
    return random.choice(FORMATS)(records, producer_id=7, sequence=40, codec=random.randrange(2))


def contents(result):
    return result.counts, [
        (parse_header(batch)._replace(crc=0, size=0), records_in(batch))
        for batch in result.batches or ()
    ]


def usual_result(*values):
    batch = stored_batch([(row, NOW_MS, None, one, HEADERS[2]) for row, one in enumerate(values)])
    [result] = appends.rewrite_appends(USUAL_RULES, [[batch]])
    return result


@pytest.mark.slow
def test_random_policies_store_the_same_records_from_a_list_and_from_columns(monkeypatch):
    random = Random(1)
    for _ in range(300):
        rules = random_rules(random)
        appended = [[random_batch(random)] * count for count in range(1, random.randint(2, 3))]
        from_list = appends.rewrite_appends(rules, appended)
        with monkeypatch.context() as patch:
            patch.setattr(appends, "_LISTED_RECORDS_MAX", 0)
            from_columns = appends.rewrite_appends(rules, appended)
        assert list(map(contents, from_list)) == list(map(contents, from_columns)), rules


def test_a_small_task_drops_and_masks_without_columns(monkeypatch):
    monkeypatch.delattr(appends, "ColumnarRecords")
    result = usual_result(b"path=/healthz status=200", ADDRESS)
    assert [record[3] for record in records_in(*result.batches)] == [b"MASKED-all"]


def test_a_small_task_without_the_literals_of_a_condition_is_not_parsed(monkeypatch):
    monkeypatch.delattr(listed, "ParsedLine")
    assert usual_result(b"path=/cart status=404", b"kim > INFO paid") == RewriteResult()


@pytest.mark.parametrize(
    ("count", "padding"), [(appends._LISTED_RECORDS_MAX + 1, 0), (1, appends._LISTED_BYTES_MAX)]
)
def test_a_task_with_many_records_or_bytes_uses_columns(monkeypatch, count, padding):
    monkeypatch.delattr(appends, "ListedRecords")
    result = usual_result(*[ADDRESS + b" " * padding] * count)
    assert [record[3].strip() for record in records_in(*result.batches)] == [b"MASKED-all"] * count


def test_the_replacements_of_a_small_task_are_shortened_if_they_do_not_fit(monkeypatch):
    monkeypatch.setattr(listed, "PAYLOAD_BYTES_MAX", 900)
    [(_, _, _, value, _)] = records_in(*usual_result(b"a@b.org " * 100).batches)
    assert len(value) <= 800
    assert b"@" not in value
