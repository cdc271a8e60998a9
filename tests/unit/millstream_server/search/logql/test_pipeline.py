"""The stages of a pipeline, on single lines."""

from random import Random

import pytest

from millstream_server.logs.columns.table import FieldTable
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.loki.streams import PushedStream
from millstream_server.logs.formats.table import JSON_FORMATS
from millstream_server.search.logql.pipeline.pipeline import Pipeline, pipeline_for

HEADERS = PushedStream({"app": "shop"}).headers(0, [("trace", "t1")])
NOT_JSON = {"__error__": "JSONParserErr"}


def processed(stages, text):
    pipeline, line = (
        pipeline_for('{app="shop"}' + stages),
        ParsedLine("logs", None, text.encode(), HEADERS),
    )
    assert pipeline.matches(line) == (pipeline.process(line) is not None)
    return pipeline.process(line)


@pytest.mark.parametrize(
    ("stages", "text", "parsed"),
    [
        ('|= "Key"', '{"Key":1}', {}),
        ('|= "key"', '{"Key":1}', None),
        ('|= "shop"', "a label is not part of the line", None),
        ('|= "[31m"', "\x1b[31mred", {}),
        ('!= "a" or "b"', "b", None),
        ('!= ""', "b", None),
        ('|~ "(?i)^B" !~ "c"', "b", {}),
        ('| trace=~"t"', "", None),
        ('| trace=~"t." | missing=""', "", {}),
        (
            "| json",
            '{"a":{"b-c":1.50},"l":[1],"n":null,"0":false,"z":0}',
            {"a_b_c": "1.50", "_0": "false", "z": "0"},
        ),
        ("| json", '{"app":"x","trace":"y"}', {"app_extracted": "x", "trace_extracted": "y"}),
        ("| json", r'{"a":"\ud800","a":2}', {"a": "?"}),
        ("| json", "text", NOT_JSON),
        ("| json", '{"a":1,}', NOT_JSON),
        ("| json a", "12", NOT_JSON),
        ("| json a", "", NOT_JSON),
        ('| json | __error__=""', "text", None),
        ("| json | drop __error__", "text", {}),
        ("| json | keep app", "text", NOT_JSON),
        (
            '| json x="a[1].b", a, y="a.b"',
            '{"a": [1, {"b":"c"}] }',
            {"x": "c", "a": '[1, {"b":"c"}]'},
        ),
        ("| logfmt", r'word a.b=1 =2 c="x \"y\"" d=', {"a_b": "1", "c": 'x "y"'}),
        ("| logfmt --keep-empty", "word d=", {"word": "", "d": ""}),
        ("| logfmt --strict", "a=1 =2 b=3", {"a": "1", "__error__": "LogfmtParserErr"}),
        ('| logfmt x="a"', "a=1 b=2", {"x": "1"}),
        ("| logfmt | t > 1s and s < 1KiB", "t=1m s=1KB", {"t": "1m", "s": "1KB"}),
        ("| logfmt | a > 5 or b != 1", "a=5", None),
        ("| logfmt | a > 5", "a=x", {"a": "x", "__error__": "LabelFilterErr"}),
        ('| logfmt | drop a="1", b="1"', "a=1 b=2", {"b": "2"}),
        ('| logfmt | keep a="1", b="1"', "a=1 b=2", {"a": "1"}),
        ('| label_format x=app | app=""', "", {"x": "shop"}),
        ('|= "pod" | unpack != "pod"', '{"pod":"p","_entry":"hi"}', {"pod": "p"}),
        ('| pattern "[<a>] <_> <b>"', "[x y] z ü v", {"a": "x y", "b": "ü v"}),
        ('| pattern "[<a>] <b>"', " [x] y", {}),
        ('| pattern "<a>: <b>, <c>"', "x: y z", {"a": "x", "b": "y z"}),
        ('| pattern "<app> <b>."', "x y.z", {"app_extracted": "x", "b": "y"}),
        (r"| regexp `(x|y)(?P<a>\d+)(?P<b>s)?`", "- y12 x3s", {"a": "12"}),
        (r"| regexp `(?P<a>\d+)`", "none", {}),
        ('|> "<_> took <_>s"', "it took 3s", {}),
        ('|> "<_> took <_>s"', "it took s", None),
        ('|> "took <_>"', "it took 3s", None),
        ('!> "<_>s" or "a"', "it took 3s", None),
        ('|= ip("10.0.0.0/8")', "from 10.1.2.3:443.", {}),
        ('|= ip("10.0.0.0/8")', "110.1.2.3 10.1.2.3.4 10.1.2.300", None),
        ('!= ip("10.0.0.1-10.0.0.9") or "x"', "10.0.0.10", {}),
        ('|= ip("2001:db8::/32")', "source:2001:0DB8::1: refused", {}),
        ('|= ip("::1")', "[::1]:80", {}),
        ('|= ip("::/0")', "std::vector at 12:30:05 from 10.0.0.1", None),
        ('| logfmt | a = ip("10.0.0.1")', "a=10.0.0.1:80", {"a": "10.0.0.1:80"}),
        ('| logfmt | a != ip("10.0.0.1")', "a=::1", {"a": "::1"}),
        ('| logfmt | a != ip("10.0.0.1")', "b=::1", None),
        ('| decolorize |= "a=1" | logfmt', "\x1b[36ma\x1b[0m=1", {"a": "1"}),
        ('| line_format "{{.app}}" |= "shop" != "old"', "old", {}),
        ('| json | line_format "{{.m}}" | json', r'{"m":"{\"a\":1}"}', {"m": '{"a":1}', "a": "1"}),
        ('| line_format "{{div 1 0}}" |= "old"', "old", {"__error__": "TemplateFormatErr"}),
        ('| label_format app="{{.app}}!", b="{{.app}}"', "", {"app": "shop!", "b": "shop"}),
        ('| label_format a=app, b="{{.a}}{{.app}}"', "", {"a": "shop", "b": "shop"}),
        ('| label_format app="{{.missing}}" | app=""', "", {}),
        ('| label_format a=`{{index . "trace"}}{{len __line__}}`', "é", {"a": "t12"}),
    ],
)
def test_stages_filter_a_line_and_extract_its_labels(stages, text, parsed):
    line = processed(stages, text)
    if line is not None and "__error__" in line.parsed:
        assert line.parsed.pop("__error_details__")
    assert (line and line.parsed) == parsed


def test_json_whose_names_would_exhaust_memory_gets_an_error():
    line = processed("| json", '{"key":' * 5000 + "1" + "}" * 5000)
    assert "too many fields" in line.get("__error_details__")


def test_the_default_filters_of_grafana_need_no_line():
    pipeline = pipeline_for('{service_name=~".+", pod=~".*"} |= `` | json | drop __error__')
    assert pipeline.decide(FieldTable(3, {})).certain.all()
    assert pipeline.keeps("detected_level")
    assert not pipeline.keeps("level")


@pytest.mark.slow
def test_the_labels_that_a_caller_reads_do_not_depend_on_the_skipped_ones():
    random = Random(1)
    keys = ["a", "a.b", "b", "", "1", "host", "service", "level", "topic", "_entry", "__error__"]
    values = ["1", '"x"', '""', "null", '{"b":2}', r'"{\"a\":3}"']
    names = ["a", "a_b", "_b", "_1", "host", "host_extracted", "topic", "detected_level"]
    stages = ["json", "unpack", "{}>1", '{}!="x"', "label_format b={}", 'drop {}="1"', "keep b,{}"]
    for _ in range(500):
        chosen = [random.choice(stages[:2]), *random.choices(stages, k=2)]
        whole = pipeline_for(
            '{topic="logs"}' + "".join("|" + each.format(random.choice(names)) for each in chosen)
        )
        reads = ["b", random.choice(names), "__error__"]
        narrow = Pipeline(whole.query, reads[:2])
        for headers in [(), HEADERS, [("host", b"h"), ("a", b"2")]] * 3:
            members = [f'"{key}":{random.choice(values)}' for key in random.choices(keys, k=6)]
            line = ParsedLine("logs", None, ("{" + ",".join(members) + "}").encode(), headers)
            expected, found = whole.process(line), narrow.process(line)
            assert narrow.matches(line) == (expected is not None)
            assert not found or list(map(found.get, reads)) == list(map(expected.get, reads))


def test_json_extracts_the_members_as_written_in_every_known_format():
    samples = [sample.text for row in JSON_FORMATS for sample in row.samples]
    for text in [*samples, '{"MESSAGE":[104,105],"__CURSOR":"c","__REALTIME_TIMESTAMP":"1"}']:
        # With a final line break, the stage cannot reuse the line's parsed JSON.
        assert processed("| json", text).parsed == processed("| json", text + "\n").parsed
