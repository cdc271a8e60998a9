"""Random log records and queries, with a simple filter that shares no code with the broker's.

A record is (offset, timestamp, key, value, headers), as in ``stored_batches``.
"""

import json
import operator
import re
from collections.abc import Callable
from typing import NamedTuple

from tests.fakes.kafka_batches import NOW_MS

WORDS = (
    *("errors", "Timeout", "DISK", "7f3a", "a/b", 'say "hi"', "c:\\tmp", "<b>&", "two\nlines"),
    *("Café", "ÉTÉ", "Ошибка", "失败", "🔥", "x", "500"),
)
LEVELS = {"DEBUG": 1, "info": 2, "WARN": 3, "Warning": 3, "ERROR": 4, "error2": 4, "FATAL": 5}
_CUSTOM_LEVELS = ("AUDIT", "Fehler", "Level 42")
_NAMES = ("service", "user", "a.b")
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


class Query(NamedTuple):
    text: str
    matches: Callable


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


def field_of(record, name):
    document = _document(record)
    if name == "message" and document is None:
        return _texts(record)
    if name == "key":
        return [] if record[2] is None else [record[2].decode()]
    paths = (name, f"attributes.{name}", f"extra.{name}", f"message.{name}")
    found = [text for path, text in _leaves(document or {}) if path in paths]
    if name in ("service", "headers.service.name") and not found:
        return [value.decode() for key, value in record[4] if key == "service.name"]
    return found


def _has_field(record, name):
    """An object, such as a structured message, exists although it has no text."""
    return bool(field_of(record, name)) or name in (_document(record) or {})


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
    return Query(name + rest, lambda record: any(map(accepts, field_of(record, name))))


def _number(text):
    return None if text == "slow" else float(text)


def random_query(random, depth=2):
    kind = random.randrange(11 if depth else 7)
    name = random.choice((*_NAMES, "message", "key", "headers.service.name"))
    word, sign = random.choice(WORDS), random.choice(list(_COMPARE))
    if kind <= 1:
        part = word[random.randrange(len(word)) :] if kind else word.upper()
        return Query(_quoted(part), lambda one: _has_word(one, part))
    if kind == 2:
        return _on_field(name, f"={_quoted(word)}", lambda text: text.lower() == word.lower())
    if kind == 3:
        level = random.choice(list(LEVELS))
        sign, compare = random.choice((*_COMPARE.items(), ("=", operator.eq)))
        ranks = [rank for rank in range(6) if compare(rank, LEVELS[level])]
        return Query(f"level{sign}{level}", lambda one: _level_of(one) in ranks)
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
            return Query(f"{name}=*", lambda one: _has_field(one, name))
        return _on_field(name, "=e*S", lambda text: bool(re.fullmatch("(?is)e.*s", text)))
    left, right = random_query(random, depth - 1), random_query(random, depth - 1)
    if kind == 7:
        return Query(f"NOT ({left.text})", lambda one: not left.matches(one))
    if kind == 8:
        text = f"({left.text}) OR ({right.text})"
        return Query(text, lambda one: left.matches(one) or right.matches(one))
    text = f"({left.text}){random.choice((' ', ' AND '))}({right.text})"
    return Query(text, lambda one: left.matches(one) and right.matches(one))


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
