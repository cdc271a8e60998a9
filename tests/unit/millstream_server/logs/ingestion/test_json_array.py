"""An upload that is one JSON array has a line for each element."""

import gzip
import json

import pytest

from millstream_protocol.errors import ServiceError
from millstream_server.logs.ingestion.text import upload

EVENTS = [{"level": "error", "message": 'no "stock" ]}', "items": [{"id": 1}]}, {"größe": None}]


@pytest.mark.parametrize("indent", [None, 2])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_each_object_of_an_array_becomes_a_line(indent, encoding):
    body = json.dumps(EVENTS, indent=indent, ensure_ascii=False).encode(encoding)
    for form in (body, gzip.compress(body)):
        assert [json.loads(line) for line in upload.checked_text(form).splitlines()] == EVENTS


@pytest.mark.parametrize(
    ("body", "lines"),
    [
        (b"[ ]\n", b""),
        (b'["ERROR \\"a\\"", "b"]', b'ERROR "a"\nb\n'),
        (b'[{"price": 1.10}, null, [2]]', b'{"price": 1.10}\nnull\n[2]\n'),
    ],
)
def test_strings_become_text_and_other_elements_keep_their_notation(body, lines):
    assert upload.checked_text(body) == lines


@pytest.mark.parametrize(
    "body",
    [b"[INFO] a", b"[1]", b"[] a", b'["a"]\n["b"]\n', b'[{"a": 1}, {"b"', b"[{" + b"[" * 5000],
    ids=range(6),
)
def test_text_that_only_begins_like_an_array_is_unchanged(body):
    assert upload.checked_text(body) == body


def test_the_limit_on_lines_applies_to_elements(monkeypatch):
    monkeypatch.setattr(upload, "LINES_MAX", 2)
    with pytest.raises(ServiceError, match="exceeds 2 lines"):
        upload.checked_text(b"[{}, {}, {}]")
