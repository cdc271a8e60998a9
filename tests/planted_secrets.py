"""Random secrets for each detector, and the wrappers and escapes in which programs log them.

Nothing here uses the masking engine, so the tests and the campaign can take it as their reference.
"""

import ast
import base64
import json
import re
import string
from collections.abc import Callable, Sequence
from ipaddress import IPv4Address, IPv6Address
from random import Random
from typing import NamedTuple
from urllib.parse import quote, unquote

_ALPHANUMERIC = string.ascii_letters + string.digits
_NGINX_START = 'web - - [31/Jan/2026:12:00:00 +0000] "GET / HTTP/1.1" 200 7 "-" "'
_COLOUR = "\x1b[1;31m"


class PlantedSecret(NamedTuple):
    """A secret, and the text around it."""

    before: str
    value: str
    after: str = ""

    def text(self, replacement: str | None = None) -> str:
        """Return the whole text, with the secret or with its replacement."""
        return self.before + (replacement or self.value) + self.after


def passes_luhn(digits: str) -> bool:
    """True if a number has the checksum of a payment card."""
    products = (int(digit) * (1 + place % 2) for place, digit in enumerate(reversed(digits)))
    return sum(sum(divmod(product, 10)) for product in products) % 10 == 0


def with_check_digit(digits: str) -> str:
    """Append the digit with which a number passes Luhn's check."""
    return next(digits + last for last in string.digits if passes_luhn(digits + last))


def _word(random: Random, length: int, characters: str = _ALPHANUMERIC) -> str:
    return "".join(random.choices(characters, k=length))


def _email(random: Random) -> PlantedSecret:
    name = random.choice(["ann", "Tom.Lee", "nina+shop", "r_2", "jörg", "o'neil", "bob-1"])
    domain = random.choice(["example.com", "mail.example.co.uk", "EXAMPLE.org", "bücher.example"])
    before, after = random.choice([("", ""), ("to <", ">"), ("user=", "&a=1"), ("for ", ".")])
    return PlantedSecret(before, f"{name}{random.randrange(10**6)}@{domain}", after)


def _card(random: Random) -> PlantedSecret:
    prefix, sizes = random.choice(
        [("4", (4, 4, 4, 4)), ("51", (4, 4, 4, 4)), ("2221", (4, 4, 4, 4)), ("37", (4, 6, 5))]
    )
    digits = with_check_digit(prefix + _word(random, sum(sizes) - len(prefix) - 1, string.digits))
    rest = iter(digits)
    groups = ["".join(next(rest) for _ in range(size)) for size in sizes]
    before, after = random.choice(
        [("card ", ""), ("pan=", "&cvv"), ("(", ")"), ("paid with ", ".")]
    )
    return PlantedSecret(before, random.choice(["", " ", "-"]).join(groups), after)


def _bearer_token(random: Random) -> PlantedSecret:
    before = random.choice(["Authorization: Bearer ", "bearer ", "/reset?token=", "access_token="])
    return PlantedSecret(before, f"{_word(random, 12)}7/{_word(random, 12)}+x==")


def _jwt(random: Random) -> PlantedSecret:
    parts = [b'{"alg":"HS256"}', b'{"sub":"%d"}' % random.randrange(10**9), random.randbytes(32)]
    encoded = (base64.urlsafe_b64encode(part).decode().rstrip("=") for part in parts)
    return PlantedSecret(random.choice(["", "session=", "got "]), ".".join(encoded))


def _api_key(random: Random) -> PlantedSecret:
    keys = [
        ("", "AKIA" + _word(random, 16, string.ascii_uppercase + "234567")),
        ("using ", "ghp_" + _word(random, 36)),
        ("key=", "sk_live_" + _word(random, 24)),
        ("", "xoxb-1234567890-" + _word(random, 24)),
        ("?key=", "AIza" + _word(random, 35)),
        ("X-Api-Key: ", _word(random, 32, "0123456789abcdef")),
        ("[(b'x-api-key', b'", _word(random, 32), "')]"),
    ]
    return PlantedSecret(*random.choice(keys))


def _password(random: Random) -> PlantedSecret:
    word = _word(random, 10)
    return random.choice(
        [
            PlantedSecret("password=", f"{word}!#x"),
            PlantedSecret("/login?user=ann&passwd=", f"{word}%26x", "&next=1"),
            PlantedSecret("Password: ", word),
            PlantedSecret('DB_PASSWORD="', f"{word} a&b", '"'),
            PlantedSecret("{'user': 'ann', 'password': '", f'{word}", x', "'}"),
            PlantedSecret('{"password": "', f'{word}\\" é', '", "n": 1}'),
            PlantedSecret("postgres://shop:", f"{word}%40x", "@db/shop"),
            PlantedSecret("<password>", f"{word} x", "</password>"),
            PlantedSecret("ALTER USER ann PASSWORD '", word, "';"),
            PlantedSecret("['login', '--password', '", word, "']"),
            PlantedSecret('[["user", "ann"], ["password", "', word, '"]]'),
            PlantedSecret('{"name": "DB_PASSWORD", "value": "', word, '"}'),
            PlantedSecret("insert into u(password, name) values('", word, "', 'ann')"),
            PlantedSecret("curl -u ann:", word, " localhost"),
            PlantedSecret("mysql -uroot -p", word, " shop"),
            PlantedSecret("SET password = ", f"crypt('{word} x', gen_salt('bf'))"),
            PlantedSecret("CREATE USER ann PASSWORD E'", f"{word} x", "'"),
            PlantedSecret("['mysqldump', '-u', 'root', '-p", word, "']"),
            PlantedSecret('["redis-cli", "-a", "', f"{word} x", '", "ping"]'),
            PlantedSecret("auth=('ann', '", word, "')"),
            PlantedSecret("postgres://shop:", f"a/{word}", "@db/shop"),
        ]
    )


def _ip_address(random: Random) -> PlantedSecret:
    version_4 = str(IPv4Address(random.getrandbits(32)))
    version_6 = str(IPv6Address(0x20010DB8 << 96 | random.getrandbits(random.choice([16, 96]))))
    return random.choice(
        [
            PlantedSecret("from ", version_4, "."),
            PlantedSecret("http://", version_4, ":8080/a"),
            PlantedSecret("peer=", version_6),
            PlantedSecret("[", version_6, "]:443"),
        ]
    )


#: For each detector, a function that invents a secret.
SECRETS: dict[str, Callable[[Random], PlantedSecret]] = {
    "email": _email,
    "card-number": _card,
    "bearer-token": _bearer_token,
    "jwt": _jwt,
    "api-key": _api_key,
    "password": _password,
    "ip-address": _ip_address,
}


class Wrapper(NamedTuple):
    """A way to write a text within another one. ``unwrap`` fails if the result is not valid."""

    wrap: Callable[[str], str]
    unwrap: Callable[[str], str]


def _unicode_escaped(text: str) -> str:
    return '{"m":"' + "".join(f"\\u{ord(character):04x}" for character in text) + '"}'


def _nginx_escaped(text: str) -> str:
    data = re.sub(rb'[^ -~]|["\\]', lambda found: b"\\x%02X" % found[0][0], text.encode())
    return f'{_NGINX_START}{data.decode()}"'


def _nginx_unescaped(text: str) -> str:
    data = text.removeprefix(_NGINX_START).removesuffix('"').encode()
    assert b'"' not in data
    return re.sub(rb"\\x(..)", lambda found: bytes([int(found[1], 16)]), data).decode()


def _coloured(text: str) -> str:
    return re.sub("(?<=[=@.])", _COLOUR, text)


WRAPPERS = {
    "docker": Wrapper(
        lambda text: json.dumps({"log": text + "\n", "stream": "stdout"}, separators=(",", ":")),
        lambda text: json.loads(text)["log"].removesuffix("\n"),
    ),
    "nested-json": Wrapper(
        lambda text: json.dumps({"a": [1, {"b": "x\n" + text}], "n": 2.5}, ensure_ascii=False),
        lambda text: json.loads(text)["a"][1]["b"].removeprefix("x\n"),
    ),
    "json-name": Wrapper(
        lambda text: json.dumps({text: 1}), lambda text: next(iter(json.loads(text)))
    ),
    "php-json": Wrapper(
        lambda text: "INFO: sent " + json.dumps({"m": text}).replace("/", "\\/") + " []",
        lambda text: json.loads(text.removeprefix("INFO: sent ").removesuffix(" []"))["m"],
    ),
    "unicode-escapes": Wrapper(_unicode_escaped, lambda text: json.loads(text)["m"]),
    "cri": Wrapper(
        lambda text: "2026-01-31T12:00:00.1Z stdout F " + text,
        lambda text: text.removeprefix("2026-01-31T12:00:00.1Z stdout F "),
    ),
    "journald": Wrapper(
        lambda text: json.dumps({"__CURSOR": "s=1", "MESSAGE": list(text.encode())}),
        lambda text: bytes(json.loads(text)["MESSAGE"]).decode(),
    ),
    "url": Wrapper(
        lambda text: f"GET /?q={quote(text, safe='')}&page=2",
        lambda text: unquote(text.removeprefix("GET /?q=").removesuffix("&page=2")),
    ),
    "nginx": Wrapper(_nginx_escaped, _nginx_unescaped),
    "logfmt": Wrapper(
        lambda text: f"level=info msg={json.dumps(text, ensure_ascii=False)} n=1",
        lambda text: json.loads(text.removeprefix("level=info msg=").removesuffix(" n=1")),
    ),
    "python-bytes": Wrapper(
        lambda text: f"body: {text.encode()!r}",
        lambda text: ast.literal_eval(text.removeprefix("body: ")).decode(),
    ),
    "colours": Wrapper(_coloured, lambda text: text.replace(_COLOUR, "")),
}


def random_wrappers(random: Random, count_max: int) -> list[str]:
    """Return the names of some wrappers, the innermost first. Colours can only be that one."""
    names = random.choices(list(WRAPPERS), k=random.randint(0, count_max))
    return names[:1] + [name for name in names[1:] if name != "colours"]


def wrapped(text: str, names: Sequence[str]) -> str:
    """Return a text within some wrappers."""
    for name in names:
        text = WRAPPERS[name].wrap(text)
    return text


def unwrapped(text: str, names: Sequence[str]) -> str:
    """Reverse ``wrapped``."""
    for name in reversed(names):
        text = WRAPPERS[name].unwrap(text)
    return text
