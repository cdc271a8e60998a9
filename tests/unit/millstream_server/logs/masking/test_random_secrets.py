"""Real encoders write random secrets. The masked text must equal the text that the same encoder
writes for the replacement, so no part of the secret remains, and nothing else changes."""

import json
import pprint
import re
import shlex
import string
import traceback
from http.cookies import SimpleCookie
from random import Random
from urllib.parse import quote, urlencode
from xml.sax.saxutils import escape, quoteattr

import pytest

from millstream_server.logs.masking.finder import finder_for
from millstream_server.logs.masking.rule import MaskRule
from tests.masked_records import masked_lines
from tests.planted_secrets import random_wrappers, unwrapped, wrapped

RULE = MaskRule("x", ("password", "api-key", "bearer-token"))
NAMES = ["password", "db_password", "api_key", "secret_key", "client_secret", "access_token"]
PRINTABLE = string.ascii_letters + string.digits + string.punctuation + " "
DJANGO_ALPHABET = "abcdefghijklmnopqrstuvwxyz0123456789!@#$%^&*(-_=+)"
COUNT = 100


def _fields(name, secret):
    return {"user": "o'neil (x)", name: secret, "status": "401", "note": 'a "b" [c]) & d'}


def _logfmt(fields):
    return " ".join(
        key + "=" + (json.dumps(value) if re.search('[ ="]', value) else value)
        for key, value in fields.items()
    )


def _traceback(name, secret):
    frame = traceback.FrameSummary("a.py", 3, "login", locals=_fields(name, secret), line="f()")
    return "".join(traceback.StackSummary.from_list([frame]).format()) + "KeyError: 'a'"


def _cookies(_, secret):
    return "Cookie:" + SimpleCookie({"a": "1", "sid": secret, "z": "2"}).output(header="", sep=";")


SYNTAXES = {
    "json": lambda name, secret: json.dumps(_fields(name, secret)),
    "repr": lambda name, secret: f"sent {_fields(name, secret)!r} twice",
    "pprint": lambda name, secret: pprint.pformat(_fields(name.upper(), secret)),
    "tuples": lambda name, secret: repr(list(_fields(name, secret).items())),
    "call": lambda name, secret: f"Settings(a='b', {name}={secret!r}, c=['d'])",
    "traceback": _traceback,
    "logfmt": lambda name, secret: _logfmt(_fields(name, secret)),
    "first-pair": lambda name, secret: _logfmt({name: secret, "user": "ann", "status": "401"}),
    "query": lambda name, secret: f'"GET /?{urlencode(_fields(name, secret))} HTTP/1.1" 502 "-"',
    "form": lambda name, secret: f"body {urlencode({name: secret, 'a': 'b c)'})} sent",
    "user-info": lambda _, secret: f"postgres://ann:{quote(secret, safe='')}@db/shop?a=b@c",
    "option": lambda name, secret: shlex.join(["run", f"--{name}", secret, "-m", "a b"]),
    "joined-option": lambda name, secret: shlex.join(["run", f"--{name}={secret}", "a b"]),
    "curl": lambda _, secret: shlex.join(["curl", "-u", f"ann:{secret}", "-d", "a b"]),
    "mysql": lambda _, secret: shlex.join(["mysql", "-uann", f"-p{secret}", "-e", "a b"]),
    "arguments": lambda name, secret: repr(["run", f"--{name}", secret, f"--{name}={secret}", "a"]),
    "export": lambda name, secret: f"export {name.upper()}={shlex.quote(secret)}; run 'a b'",
    "env": lambda name, secret: f"HOME=/root\n{name.upper()}={secret}\nPS1=(a) 'b' ]",
    "env-array": lambda name, secret: json.dumps({"Env": [f"{name.upper()}={secret}", "A=b"]}),
    "element": lambda name, secret: f'<a><w:{name} b="c">{escape(secret)}</w:{name}><d>e</d></a>',
    "attribute": lambda name, secret: f'<a {name}={quoteattr(secret)} b="c"/>',
    "header": lambda _, secret: f"Host: a\r\nX-Api-Key: {secret.strip()}\r\nAccept: (*/*)",
    "cookie": _cookies,
    "odbc": lambda _, secret: f"Server=db;Password={{{secret.replace('}', '}}')}}};User Id=ann",
}


def _without_quotes(text):
    """An encoder chooses its quotes by the value, whereas a mask leaves them as they are."""
    text = re.sub(r"""(["'])([\w=:-]*MASKED-x)\1""", r"\2", text)
    return text.replace("{MASKED-x}", "MASKED-x")


def _failures(encode, secrets, random):
    cases = [(random.choice(NAMES), secret, random_wrappers(random, 2)) for secret in secrets]
    lines = [wrapped(encode(name, secret), chain) for name, secret, chain in cases]
    masked = masked_lines(RULE, lines)
    assert masked_lines(RULE, masked) == masked
    return [
        (secret, chain, line)
        for line, (name, secret, chain) in zip(masked, cases, strict=True)
        if _without_quotes(unwrapped(line, chain)) != _without_quotes(encode(name, "MASKED-x"))
    ]


@pytest.mark.slow
@pytest.mark.parametrize("syntax", SYNTAXES)
def test_a_secret_of_any_printable_characters_is_replaced_exactly(syntax):
    random = Random(syntax)
    secrets = ["".join(random.choices(PRINTABLE, k=random.randint(8, 32))) for _ in range(COUNT)]

    assert _failures(SYNTAXES[syntax], secrets, random) == []


@pytest.mark.parametrize("syntax", ["json", "repr", "query", "option", "joined-option"])
def test_a_secret_with_line_breaks_and_other_scripts_is_replaced_exactly(syntax):
    random = Random(syntax)
    alphabet = string.printable + "äß€日😀"
    secrets = ["".join(random.choices(alphabet, k=random.randint(2, 64))) for _ in range(COUNT)]

    assert _failures(SYNTAXES[syntax], secrets, random) == []


@pytest.mark.slow
@pytest.mark.parametrize("syntax", ["env", "env-array", "json", "pprint", "traceback", "line"])
def test_a_secret_key_of_django_is_replaced_exactly(syntax):
    random = Random(syntax)
    keys = ["".join(random.choices(DJANGO_ALPHABET, k=50)) for _ in range(COUNT)]
    encode = SYNTAXES.get(syntax, "{}={}".format)

    assert _failures(lambda _, key: encode("SECRET_KEY", key), keys, random) == []


@pytest.mark.parametrize("detector", RULE.detectors)
def test_the_hints_cover_every_text_with_a_finding(detector):
    random = Random(detector)
    finder = finder_for((detector,), (), ())
    pieces = (
        ["", "a\n", "a\t", "--", "--a.", "<", '{"', "[('", "?", "a_", "db"],
        [*NAMES, "pass", "Pass", "auth", "session", "credentials", "cookie", "sig"],
        ["=", " ", ": ", "\t= ", '": "', "', b'", "]=>", ' a="b">', '" value="', "\n value: "],
        ["k3madeUp7xq0zw5v1n8m2b6c", "Bearer a1", "sid=a"],
        ["", '"}', "')]", "</a>"],
    )
    texts = ["".join(map(random.choice, pieces)) for _ in range(10 * COUNT)]
    found = [text for text in texts if finder.find(text.encode())]

    lines = [wrapped(text, random_wrappers(random, 2)) for text in found]

    assert found
    assert [line for line in lines if not finder.may_find(line.encode())] == []
