"""JSON lines whose members mostly give the same values as their field columns, but not always."""

import json

from millstream_server.logs.fields.loki.streams import PushedStream
from tests.fakes.odd_lines import Records

USUAL_LABELS = ("n", "a_b", "res_code", "level", "attributes_zone", "hostname", "_1")
LABELS = (*USUAL_LABELS, "N", "severity", "status", "host", "service", "zone", "log", "__error__")
_USUAL = {
    "n": ("7", "8", "200"),
    "a_b": ('"shop"', '"mail"'),
    "res": ('{"code":200}', '{"code":503}'),
    "level": ('"info"', '"ERROR"', '"err"', "30"),
    "attributes": ('{"zone":"eu"}', '{"zone":"us"}'),
    "hostname": ('"web"',),
    "1": ("true", "1.50"),
}
_KEYS = (
    *_USUAL,
    *("N", "a.b", "a-b", "a", "res.code", "res_code", "severity", "status", "host", "service"),
    *("zone", "attributes.zone", "extra", "message", "msg", "", "_", "_1", "__error__", "log"),
    *("MESSAGE", "@fields", "é"),
)
_VALUES = (
    *('"shop"', '"Shop"', '""', '"null"', "null", "true", '"true"', "7", '"7"', "-0", "-0.0"),
    *("1.50", "1e3", "1E400", "NaN", "12345678901234567890123", "[]", "[7]", '["shop",7]', "{}"),
    *('{"b":7}', '{"b":null}', '{"b":[7]}', '[{"b":7,"code":7,"zone":7}]', '{"b":1,"b":2}'),
    *('{"code":"200"}', '{"n":9,"level":"warn","zone":"x"}', '{"name":"db"}', '{"error__":1}'),
    *(r'"s\u0068op"', r'"\ud800"', r'"shop\n"', r'"\u001b[0mshop"', '"#033[0mshop"', r'"\u003a"'),
    *('"n=7 a_b=shop level=warn zone=eu"', '"E|7|no stock"', r'"{\"n\":9,\"status\":500}"'),
    *('"é"', f'"{"x" * 300}"', f'"{"y" * 3000}"'),
)
_FORMS = (
    *(" %s", "%s\n", "%s x", "\ufeff%s", "\x1b[0m%s", "[%s]", "INFO %s", "\u2003%s"),
    "2026-01-31T12:00:00.000000000Z stdout F %s",
)
_OTHERS = (None, b"", b"{}", b"n=7 a_b=shop", b'{"n":7,"a_b":"sh', b'op"}', b'{"n":7,"x":"\xff"}')
_TOO_MANY_FIELDS = {"n": 7, "k" * 2000: dict.fromkeys(map(str, range(600)), 1)}
_HEADERS = (
    (),
    PushedStream({"app": "shop"}).headers(0),
    [("n", b"7"), ("host", b"web"), ("service", b"pay"), ("a_b", b"null")],
    PushedStream({"app": "shop", "zone": "eu"}).headers(5, [("level", "error"), ("a.b", "1")]),
)


def member_records(random, count, odd_share):
    """Return lines in which each part is unusual with a probability."""

    def is_odd():
        return random.random() < odd_share

    def line():
        pairs = [
            (key, random.choice(_VALUES if is_odd() else values))
            for key, values in _USUAL.items()
            if not is_odd()
        ]
        while is_odd() or is_odd():
            pair = random.choice(_KEYS), random.choice(_VALUES)
            pairs.insert(random.randint(0, len(pairs)), pair)
        text = "{" + ",".join(f"{json.dumps(key)}:{value}" for key, value in pairs) + "}"
        if not is_odd():
            return text.encode()
        return random.choice(
            (
                random.choice(_OTHERS),
                (random.choice(_FORMS) % text).encode(),
                json.dumps({"log": text, "stream": "stdout", "n": 8}).encode(),
                json.dumps(_TOO_MANY_FIELDS if is_odd() else {"message": text}).encode(),
            )
        )

    headers = [random.choice(_HEADERS if is_odd() else _HEADERS[:2]) for _ in range(count)]
    return Records([line() for _ in range(count)], headers)
