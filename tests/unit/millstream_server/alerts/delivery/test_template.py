"""A template's values arrive exactly, and cannot change the structure of the body."""

import json
from random import Random
from urllib.parse import parse_qs
from xml.etree import ElementTree

import pytest

from millstream_server.alerts.delivery.payloads import template
from millstream_server.alerts.delivery.payloads.notification import Destination
from tests.fakes.notifications import notification

FORM = "application/x-www-form-urlencoded"


def destination(body, content_type="", url="https://hooks.invalid/s3cret", **headers):
    settings = {"body_template": body, "content_type": content_type, "headers": headers}
    return Destination(name="team", kind="template", url=url, **settings)


def rendered(body, content_type="", **changes):
    template.check(destination(body, content_type))
    return template.request(destination(body, content_type), notification(**changes)).body.decode()


def test_a_value_is_text_inside_a_json_string_and_keeps_its_type_outside():
    body = r"""{"a": "\"{{ rule }}\\", "b": {{count}}, "c": "{{value}}{{labels.none}}",
        "d": {{labels.none}}, "e": {"f":{{labels}}}, "g": "{{labels}}", "{{status}}": {{title}}}"""
    assert json.loads(rendered(body, labels={"team": "shop"}, value=14.0, is_reminder=True)) == {
        "a": '"errors\\',
        "b": 14,
        "c": "14",
        "d": None,
        "e": {"f": {"team": "shop"}},
        "g": '{"team":"shop"}',
        "firing": "Still firing: errors",
    }


def test_any_value_arrives_exactly_in_each_format():
    rng = Random(1)
    for _ in range(200):
        value = "".join(rng.choices([*"\"'\\<>&=+%, é🔥", "{{id}}", "]]>", "&amp;"], k=8))
        group = {"host.name": value}
        field = "{{group.host.name}}"
        assert json.loads(rendered(f'["{field}", {field}]', group=group)) == [value, value]
        assert parse_qs(rendered(f"a={field}&b=1", FORM, group=group)) == {"a": [value], "b": ["1"]}
        for content_type in ("application/xml", "text/html"):
            root = ElementTree.fromstring(
                rendered(f"<a b='{field}'>{field}</a>", content_type, group=group)
            )
            assert (root.get("b"), root.text) == (value, value)
        assert rendered(f"<{field}>", "text/plain", group=group) == f"<{value}>"


def test_characters_that_xml_forbids_are_written_as_escapes():
    body = rendered("<a>{{group.a}}</a>", "text/xml", group={"a": "\0\uffff\ud800"})
    assert ElementTree.fromstring(body).text == "\\x00\ufffd?"


@pytest.mark.parametrize(
    ("invalid", "error"),
    [
        (destination(""), "needs a body"),
        (destination('"{{sumary}}"'), "unknown placeholder 'sumary'; use title, text, id"),
        (destination('"{{labels.}}"'), "unknown placeholder"),
        (destination('"{{summary}"'), "without a name"),
        (destination("text={{summary}}"), "not valid JSON"),
        (destination('{"a": -{{value}}}'), "not valid JSON"),
        (destination("{ {{count}}: 1}"), "not valid JSON"),
        (destination(r'"\{{summary}}"'), "not valid JSON"),
        (destination("<a>{{id}}", "application/xml"), "not valid XML"),
        (destination("<a><![CDATA[{{id}}]]></a>", "application/xml"), "CDATA"),
        (destination("<a href={{link}}>", "text/html"), "quoted value"),
        (destination("a", "image/png"), "content type must be"),
        (destination("a", "text/plain\r\nA: b"), "content type must be"),
        (destination("1", Token="s3cret\r\nA: b"), "printable ASCII"),
        (destination("1", **{"Token: s3cret": "a"}), "name of a header"),
        (destination("1", **{"content-length": "1"}), "set automatically"),
        (destination("1", a="1", A="2"), "same name"),
        (destination("1", Title="s3cret {{rule}}"), "only the body"),
        (destination("1", url="http://a:s3cret@b.invalid", Authorization="s3cret"), "either"),
    ],
)
def test_a_mistake_is_explained_without_the_secrets(invalid, error):
    with pytest.raises(ValueError, match=error) as failure:
        template.check(invalid)
    assert "s3cret" not in str(failure.value)
