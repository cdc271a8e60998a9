"""Patterns also work in Python 3.11.0 to 3.11.4, whose possessive groups have a bug."""

import importlib
import re
import subprocess
import sys
from re import _compiler, _parser

import pytest

from millstream_server.runtime.system import possessive_groups
from tests.repository import ROOT

SDK = ROOT / "client_sdk/python"
POSSESSIVE_GROUP = re.compile(r"\)(?:[*+?]|\{[\d,]+\})\+")
MATCHES = [
    ("(?:ab?c)*+", "aca", ["ac", "", ""]),
    ("(?:(?!C).)++", "ABC", ["AB"]),
    ("x(?:y(?:ab?c)*+z)?+a", "xyacaa xyacza", ["xyacza"]),
    ("(a[bc]){1,2}+a", "abacad abad", ["ac", "ab"]),
    ("[ab]*+b", "aab", []),
]


@pytest.mark.parametrize(("pattern", "text", "expected"), MATCHES)
def test_a_failed_repetition_consumes_nothing_in_the_server(pattern, text, expected):
    assert re.findall(pattern, text) == expected


@pytest.mark.parametrize(("pattern", "text", "expected"), MATCHES)
def test_the_repair_keeps_the_meaning_of_a_pattern(pattern, text, expected, monkeypatch):
    original = _compiler._compile
    monkeypatch.setattr(_compiler, "_compile", original)  # restores it after the test
    monkeypatch.setattr(re, "fullmatch", lambda *_: "the wrong match")
    possessive_groups.repair_possessive_groups()
    assert _compiler._compile is not original
    assert _compiler.compile(pattern).findall(text) == expected


@pytest.mark.slow
def test_importing_the_server_repairs_an_affected_python():
    program = (
        "import re\n"
        "original, re.fullmatch = re._compiler._compile, lambda *_: 'the wrong match'\n"
        "import millstream_server\n"
        "assert re._compiler._compile is not original\n"
    )
    subprocess.run([sys.executable, "-c", program], check=True)


def repeated_bodies(node):
    """Yield the operand of each possessive quantifier in a parsed pattern."""
    if isinstance(node, tuple) and node and node[0] is _parser.POSSESSIVE_REPEAT:
        yield node[1][2]
    if isinstance(node, tuple | list | _parser.SubPattern):
        for part in node:
            yield from repeated_bodies(part)


def test_the_sdk_repeats_only_characters_and_atomic_groups_possessively():
    paths = [path for path in SDK.rglob("*.py") if POSSESSIVE_GROUP.search(path.read_text())]
    assert paths
    for path in paths:
        module = importlib.import_module(".".join(path.relative_to(SDK).with_suffix("").parts))
        patterns = [value for value in vars(module).values() if isinstance(value, re.Pattern)]
        assert patterns, f"compile the patterns of {path} when it is imported"
        for pattern in patterns:
            for body in repeated_bodies(_parser.parse(pattern.pattern, pattern.flags)):
                is_atomic = len(body) == 1 and body[0][0] is _parser.ATOMIC_GROUP
                assert is_atomic or _compiler._simple(body), f"use (?>…) in {pattern.pattern}"
