"""Random log records and queries, with a simple filter that shares no code with the broker's.

A record is (offset, timestamp, key, value, headers), as in ``stored_batches``.
"""

import json
import operator
import re
from collections.abc import Callable
from functools import lru_cache
from itertools import chain
from typing import NamedTuple

from tests.fakes.kafka_batches import NOW_MS

WORDS = (
    *("errors", "Timeout", "DISK", "7f3a", "a/b", 'say "hi"', "c:\\tmp", "<b>&", "two\nlines"),
    *("Café", "ÉTÉ", "Ошибка", "失败", "🔥", "x", "500"),
)
LEVELS = {"DEBUG": 1, "info": 2, "WARN": 3, "Warning": 3, "ERROR": 4, "error2": 4, "FATAL": 5}
_CUSTOM_LEVELS = ("AUDIT", "Fehler", "Level 42")
_NAMES = ("service", "user", "a.b")
_MENTIONED = {
    "level": ("info", "WARN", "ERROR"),
    "service": ("shop", "mail", "cart"),
    "user": ("ann", "bob", "kim"),
    "ms": (7, 200, 503),
}
_COMPARE = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}


def _text(random):
    words = random.choices(WORDS, k=random.choice((1, 1, 3)))
    return " ".join(random.choice((str, str.upper, str.lower))(word) for word in words)


def _escape_some(random, match):
    return f"\\u{ord(match[0]):04X}" if len(match[0]) == 1 and random.random() < 0.2 else match[0]


def _value(random):
    kind = random.random()
    if kind < 0.03:
        return None
    if kind < 0.15:
        return random.choice((b"", b"\xff ", b"{")) + _text(random).encode()
    line = {"level": random.choice((*LEVELS, *_CUSTOM_LEVELS)), "message": _text(random)}
    if random.random() < 0.05:
        del line["level"]
    if random.random() < 0.6:
        line["severity_number"] = random.choice((int, int, int, str))(random.randrange(26))
    place = random.choice((None, None, "attributes", "extra", "message"))
    fields = line if place is None else {}
    if place is not None:
        line[place] = fields
        if random.random() < 0.3:
            fields["level"] = random.choice((*LEVELS, *_CUSTOM_LEVELS))
    for name in random.sample(_NAMES, random.randrange(3)):
        value = _text(random) if random.random() < 0.8 else [_text(random), _text(random)]
        fields.update({"a": {"b": value}} if "." in name and kind < 0.6 else {name: value})
    if random.random() < 0.5:
        fields["ms"] = random.choice((0, 7, 500, 500.0, 12.5, "500", "slow"))
    separators = random.choice(((", ", ": "), (",", ":")) * 9 + ((" ,", " :\t"),))
    text = json.dumps(line, ensure_ascii=random.random() < 0.5, separators=separators)
    if random.random() < 0.2:  # JSON allows an escape for any character in a string.
        text = re.sub(r"\\u....|\\.|[A-Za-z<>&]", lambda one: _escape_some(random, one), text)
        text = text.replace("/", "\\/")
    return text.encode()


def random_records(random, offsets, spread_ms=50):
    """Timestamps mostly grow with the offset, but some are far too early or too late."""
    return [
        (
            offset,
            NOW_MS + offset + random.randint(-1, 1) * random.choice((0, 3, 3, spread_ms)),
            random.choice((None, _text(random).encode())),
            _value(random),
            random.choice(([], [], [("service.name", _text(random).encode()), ("empty", None)])),
        )
        for offset in offsets
    ]


def _sentence(random):
    def pair():
        name = random.choice(list(_MENTIONED))
        return f"{name}={random.choice(_MENTIONED[name])}"

    forms = random.choices(("{}", "{}", "{},", "/p?{}", "/p?{}&{}"), k=random.randrange(4))
    return " ".join(["we saw", *(form.format(pair(), pair()) for form in forms), "today"])


def _some_fields(random, share):
    chosen = (name for name in _MENTIONED if random.random() < share)
    return {name: random.choice(_MENTIONED[name]) for name in chosen}


def records_with_mentions(random, offsets):
    """The same few fields occur in JSON, quoted lines, headers, pairs and URLs."""
    records = []
    for offset in offsets:
        text = _sentence(random)
        for _ in range(random.choice((0, 1, 1, 1, 2))):
            fields = _some_fields(random, 0.6)
            if random.random() < 0.1:
                fields["user"] = random.choices(_MENTIONED["user"], k=2)
            text = json.dumps({**fields, "message": text})
        if random.random() < 0.2:
            text = json.dumps({"log": text + "\n", "stream": "stdout"})
        headers = [(name, str(value).encode()) for name, value in _some_fields(random, 0.2).items()]
        records.append((offset, NOW_MS + offset, None, text.encode(), headers))
    return records


class Query(NamedTuple):
    text: str
    #: Takes a record, and the conditions that see mentions outside a negation and within one:
    #: "none", "usual" (all except ``===`` and levels) or "all".
    holds: Callable

    def matches(self, record):
        return self.holds(record, "none", "none")

    def erases(self, record):
        return self.holds(record, "usual", "all")

    def drops(self, record):
        return self.erases(record) and self.matches(record)

    def masks(self, record):
        return self.holds(record, "all", "usual") or self.matches(record)


def _document(record):
    try:
        document = json.loads(record[3] or b"")
    except ValueError:
        return None
    return document if isinstance(document, dict) else None


def _leaves(value, path=""):
    """Yield (dotted path, text) for each value in a document."""
    if isinstance(value, dict):
        for name, inner in value.items():
            yield from _leaves(inner, f"{path}.{name}".lstrip("."))
    elif isinstance(value, list):
        for inner in value:
            yield from _leaves(inner, path)
    else:
        yield path, str(value)


def _texts(record):
    document = _document(record)
    if document is None:
        return [(record[3] or b"").decode(errors="replace")]
    return [text for _, text in _leaves(document)]


def _has_word(record, word):
    texts = _texts(record) + [value.decode() for _, value in record[4] if value]
    return any(word.lower() in text.lower() for text in texts)


@lru_cache(maxsize=1024)
def _parts(value):
    """Return the members of a line's JSON and of each line that it quotes, and the inner text."""
    members, text = [], (value or b"").decode(errors="replace")
    while (document := _document((0, 0, None, text))) is not None:
        members.append(list(_leaves(document)))
        text = document.get("message", document.get("log"))
        text = text if isinstance(text, str) else ""
    return members, text


def _values(record, name):
    """Return the own values of a field, and all of its values including the mentions."""
    members, text = _parts(record[3])
    if name == "message" and not members:
        return [text], [text]
    paths = (name, f"attributes.{name}", f"extra.{name}", f"message.{name}")
    in_json = [[value for path, value in leaves if path in paths] for leaves in members]
    outermost = next(filter(None, in_json), [])
    header_names = [name.removeprefix("headers.")]
    if name == "service" and not outermost:
        header_names.append("service.name")
    envelope = [*record[4], ("key", record[2])]
    headers = [value.decode() for key, value in envelope if key in header_names and value]
    pairs = re.findall(rf" {name}=(\w+)", text)
    parameters = re.findall(rf"[?&]{name}=(\w+)", text)
    as_written = re.findall(rf"[ ?]{name}=(\S+)", text)
    if name in ("level", "service"):
        own = outermost or headers or pairs[:1]
    else:
        own = outermost + headers or pairs[:1] or parameters[:1]
    return own, list(chain(*in_json, headers, pairs, parameters, as_written))


def field_of(record, name, with_mentions=False):
    own, every = _values(record, name)
    return every if with_mentions else own


def _level_of(record):
    """Return the record's level on the scale of ``LEVELS``, or None."""
    names = field_of(record, "level")
    number = int((_document(record) or {}).get("severity_number", 0))
    if 1 <= number <= 24 and not (names and names[0] in LEVELS):
        return (number - 1) // 4
    return next((LEVELS[name] for name in names if name in LEVELS), None)


def _quoted(text):
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"'


def _on_field(name, rest, accepts):
    def holds(record, seeing, _):
        is_seen = seeing == "all" or (seeing == "usual" and not rest.startswith("==="))
        return any(map(accepts, field_of(record, name, is_seen)))

    return Query(name + rest, holds)


def _exists(name):
    """An object, such as a structured message, exists although it has no text."""

    def holds(record, seeing, _):
        return bool(field_of(record, name, seeing != "none")) or name in (_document(record) or {})

    return Query(f"{name}=*", holds)


def _on_level(random):
    level = random.choice(list(LEVELS))
    sign, compare = random.choice((*_COMPARE.items(), ("=", operator.eq)))

    def holds(record, seeing, _):
        mentioned = field_of(record, "level", True) if seeing == "all" else []
        ranks = {_level_of(record), *map(LEVELS.get, mentioned)} - {None}
        return any(compare(rank, LEVELS[level]) for rank in ranks)

    return Query(f"level{sign}{level}", holds)


def _negated(query, text=None):
    return Query(
        text or f"NOT ({query.text})",
        lambda record, outside, within: not query.holds(record, within, outside),
    )


def _joined(left, sign, right):
    combine = any if "OR" in sign else all
    return Query(
        f"({left.text}){sign}({right.text})",
        lambda *arguments: combine(part.holds(*arguments) for part in (left, right)),
    )


def _number(text):
    return None if text == "slow" else float(text)


def random_query(random, depth=2):
    kind = random.randrange(11 if depth else 7)
    name = random.choice((*_NAMES, "message", "key", "headers.service.name"))
    word, sign = random.choice(WORDS), random.choice(list(_COMPARE))
    if kind <= 1:
        part = word[random.randrange(len(word)) :] if kind else word.upper()
        return Query(_quoted(part), lambda one, *_: _has_word(one, part))
    if kind == 2:
        return _on_field(name, f"={_quoted(word)}", lambda text: text.lower() == word.lower())
    if kind == 3:
        return _on_level(random)
    if kind == 4:
        sign, compare = random.choice(((sign, _COMPARE[sign]), ("=", operator.eq)))
        return _on_field(
            "ms", f"{sign}500", lambda text: text != "slow" and compare(_number(text), 500)
        )
    if kind == 5:
        pattern = random.choice(
            ("^Time", "err?or", "DISK|7f", "(?i)caf", "[0-9]f3a", "a/b.", "5x*0")
        )
        return _on_field(name, f"~'{pattern}'", lambda text: bool(re.search(pattern, text)))
    if kind == 6:
        if random.random() < 0.5:
            return _exists(name)
        return _on_field(name, "=e*S", lambda text: bool(re.fullmatch("(?is)e.*s", text)))
    left, right = random_query(random, depth - 1), random_query(random, depth - 1)
    if kind == 7:
        return _negated(left)
    return _joined(left, " OR " if kind == 8 else random.choice((" ", " AND ")), right)


def query_about_mentions(random, depth=2):
    """Return a query for ``records_with_mentions``."""
    if depth and random.random() < 0.6:
        left, right = (query_about_mentions(random, depth - 1) for _ in range(2))
        return random.choice((_negated(left), _joined(left, random.choice((" ", " OR ")), right)))
    name = random.choice(("ms", "user", "service"))
    value, other = map(str, random.sample(_MENTIONED[name], 2))
    equals = _on_field(name, f"={value}", lambda text: text == value)
    pattern = _on_field(name, f"~'{value}$|,'", re.compile(f"{value}$|,").search)
    query = random.choice(
        (
            equals,
            _negated(equals, f"{name}!={value}"),
            _negated(pattern, pattern.text.replace("~", "!~")),
            _on_field(name, f"==={value}", lambda text: text == value),
            _on_field(name, f"={value[0]}*", lambda text: text[0] == value[0]),
            _on_field(name, f" in ({value}, {other})", lambda text: text in (value, other)),
            _on_field("ms", ">100", lambda text: text.isdigit() and int(text) > 100),
            _on_field("level", "~^ERR", lambda text: text.startswith("ERR")),
            _exists(random.choice(list(_MENTIONED))),
            _on_level(random),
        )
    )
    return random.choice((query, _negated(query)))


def record_of(hit):
    """Convert a ``SearchHit`` without text."""
    one = hit.record
    return (
        one.offset,
        one.timestamp_ms,
        one.key if one.HasField("key") else None,
        one.value if one.HasField("value") else None,
        [(each.name, each.value if each.HasField("value") else None) for each in one.headers],
    )
