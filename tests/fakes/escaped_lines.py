"""Other spellings of a log line, and queries that are derived from a parsed line."""

import re

from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.parsing.numbers import number_in
from millstream_server.logs.formats.level_names import LEVELS
from millstream_server.logs.formats.table import ALIASES
from millstream_server.search.terms.values import quoted_name, quoted_value

_COLOURS = ("\x1b[0m", "\x1b[1;31m\x1b[K", "\x1b(B\x1b[m", "#033[32m")
_LETTERS = {"s": "\u017fß\u1e9e\ufb06", "k": "\u212a", "i": "\u0130\u0131\ufb01", "o": "Öς🔥"}
_STRING = re.compile(r'"(?:[^"\\]|\\.)*"')


def _coloured(random, text):
    for at in sorted(random.choices(range(len(text) + 1), k=random.choice((1, 4))), reverse=True):
        text = text[:at] + random.choice(_COLOURS) + text[at:]
    return text


def _escaped(random, text):
    """Escape one kind of character within quotes, as the JSON encoders of Go and .NET do."""
    chosen = random.choice(text + '<>"\\')

    def escape(found):
        is_chosen = found[0] == (f"\\{chosen}" if chosen in '"\\' else chosen)
        return f"\\u{ord(chosen):04X}" if is_chosen and chosen <= "\uffff" else found[0]

    def string(found):
        return '"' + re.sub(r"\\u....|\\.|.", escape, found[0][1:-1]) + '"'

    return _STRING.sub(string, text)


def _other_letters(random, text):
    letter = random.choice(list(_LETTERS))
    return text.replace("stock", "stick o".replace(letter, random.choice(_LETTERS[letter])))


MUTATIONS = {
    "none": lambda random, text: text,
    "colours": _coloured,
    "escapes": _escaped,
    "letters": _other_letters,
    "digits": lambda random, text: text.replace(*random.sample("0123456789", 2)),
    "spaces": lambda random, text: text.replace('":', random.choice(('" : ', '":\t', '"\n:  '))),
    "nginx": lambda random, text: text.replace("cart", r"c\x22\xC3\xA4rt"),
}


def queries_about(random, line):
    """Return queries for the level, the fields and the words of a line. Nearly all match it."""
    queries = []
    if (rank := LEVEL.read(line).rank) is not None:
        queries += [f"level{sign}{LEVELS[rank][0]}" for sign in ("=", ">=")]
    for name in sorted(line.names() | set(ALIASES)):
        for text in LineField(name).read(line).texts(with_mentions=True)[:1]:
            queries += [f"{quoted_name(name)}={value}" for value in ("*", quoted_value(text))]
            if number_in(text) is not None:
                queries.append(f"{quoted_name(name)}>={text}")
    for text in filter(None, line.texts()):
        for start in (random.randrange(len(text)), max(0, len(text) - random.randint(1, 9))):
            phrase = text[start : start + random.choice((2, 5, 30))].upper()
            queries.append('"' + re.sub(r'["\\]', r"\\\g<0>", phrase) + '"')
    return queries
