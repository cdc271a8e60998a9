"""Deeply nested JSON is parsed like any other."""

import json
from random import Random

import pytest

from millstream._search.deep_json import decode_json
from millstream._search.fallback import parse_core_fields


class ExhaustedDecoder(json.JSONDecoder):
    def decode(self, text):
        raise RecursionError


def test_the_parser_without_recursion_accepts_and_rejects_the_same_texts_as_pythons():
    random = Random(1)
    valid = ' {"a": [1, -2.5e3, [], {}, [[null]]],\n"b]": {"c": "\\"{", "c": true}, "": false} '
    for _ in range(3000):
        start = random.randrange(len(valid))
        inserted = random.choice(["", *'{}[],:" 1'])
        text = valid[:start] + inserted + valid[start + random.randrange(4) :]
        try:
            expected = json.loads(text)
        except ValueError:
            with pytest.raises(json.JSONDecodeError):
                decode_json(ExhaustedDecoder(), text)
        else:
            assert decode_json(ExhaustedDecoder(), text) == expected


def test_a_deeply_nested_line_has_its_core_fields():
    line = '{"x":' + "[" * 20_000 + "]" * 20_000 + ',"level":"error","message":"deep"}'
    fields = parse_core_fields(line, [], 0)
    assert (fields.level, fields.message) == ("ERROR", "deep")
