"""The built-in detectors.

A detector finds a secret by its shape, or by the names and places in ``table``. Every pattern
begins at a boundary or has a bounded length, which keeps the time of ``re`` linear.
"""

from collections.abc import Callable, Iterator, Mapping
from functools import cache
from ipaddress import IPv6Address
from typing import NamedTuple

from millstream_server.logs.masking.command_passwords import (
    find_command_passwords,
    find_command_passwords_in_json,
)
from millstream_server.logs.masking.expressions import Span, compile_hint, compiled, last_groups
from millstream_server.logs.masking.literals import DOUBLE_QUOTED, LITERAL, PREFIX
from millstream_server.logs.masking.secret_values import is_token
from millstream_server.logs.masking.sql_passwords import (
    SQL_HINT,
    copies_of_sql_passwords,
    find_sql_passwords,
)
from millstream_server.logs.masking.table import COMMAND_HINT, PLACES


class Detector(NamedTuple):
    """Finds one kind of secret."""

    description: str
    #: An RE2 expression with a match that starts in each text in which ``find`` finds anything. It
    #: must also match with backslashes before quotes, and with ``\t`` or ``\n`` for whitespace.
    hint: str
    #: Unless ``is_delimited``, the text beyond a zero byte must not affect a result.
    find: Callable[[bytes], Iterator[Span]]
    #: True if punctuation ends the secret, so that its escaped punctuation must not be decoded.
    is_delimited: bool = False
    #: Finds further copies of the secrets in a whole line, with its escapes. They need no hint.
    find_copies: Callable[[bytes], list[Span]] | None = None
    #: Finds the secrets in JSON that only the strings before them reveal. Each span must lie within
    #: one string, and have only whole escapes. The hint covers them too.
    find_in_json: Callable[[bytes], Iterator[Span]] | None = None


@cache
def _hint_of_places(detector: str) -> str:
    return "|".join(place.hint or place.pattern for place in PLACES if place.detector == detector)


def _in_places(detector: str, text: bytes) -> Iterator[Span]:
    if not compile_hint(_hint_of_places(detector)).search(text):
        return
    for place in PLACES:
        if place.detector == detector and (not place.hint or compile_hint(place.hint).search(text)):
            yield from last_groups(place.pattern, text)


# Latin letters with accents, Greek and Cyrillic. Scripts without spaces would join their sentence.
_LETTER = r"[\xc3-\xd4][\x80-\xbf]"
# A few letters of Latin-1. Longer runs of such bytes are words in another encoding.
_LATIN_1 = r"[\xc0-\xd6\xd8-\xf6\xf8-\xff]{1,3}+(?![\x80-\xff])"
_DOMAIN = (
    rf"@(?:(?:[A-Za-z0-9-]|{_LETTER}|(?<=[A-Za-z]){_LATIN_1}){{1,63}}+\.){{1,8}}"
    rf"(?P<top>xn--[a-z0-9-]{{2,59}}|(?:[A-Za-z]|{_LETTER}){{2,24}}+)"
    r"(?![0-9])"  # A digit continues the name of a host or a version.
)
# This is matched backwards from the @. An apostrophe is a quote, except in names such as O'Neil.
_REVERSED_MAILBOX = (
    rf"(?:[\w.+-]|[\x80-\xbf][\xc3-\xd4]|(?<=\w){_LATIN_1}|{_LATIN_1}(?=\w)"
    r"|(?<=\w)'(?=[OoDd](?!\w)))++"
)
_MAILBOX_BYTES_MAX = 256
# Units of systemd, images for dense screens, and the names of SSH's algorithms.
_NOT_DOMAINS = (
    r"@(?:.*\.(?:service|socket|slice|scope|timer|mount|target|device|png|jpe?g|gif|svg|webp|avif"
    r"|js|css|json|log|conf|jar)|openssh\.com|libssh\.org)"
)
# The nodes of Celery and RabbitMQ, Git's remotes, and accounts on the hosts of a cloud or cluster.
_NOT_ADDRESSES = (
    r"(?:celery|rabbit)@(?:[^.]*[0-9].*|.*\.(?:internal|local|localdomain|lan)|.*\..*\..{3,})"
    r"|git@(?:git|bitbucket).*|.*\.(?:(?:ec2|compute)\.internal|cluster\.local)"
)
# The password in a URL is no mailbox.
_URL_USER = r"://[^\s\0/@:]*:[^\s\0/\"]*\Z"


def _find_emails(text: bytes) -> Iterator[Span]:
    for domain in compiled(_DOMAIN).finditer(text):
        at = domain.start()
        before = text[max(at - _MAILBOX_BYTES_MAX, 0) : at]
        mailbox = compiled(_REVERSED_MAILBOX).match(before[::-1])
        size_bytes = len(mailbox[0].rstrip(b".+-")) if mailbox else 0
        if not size_bytes or compiled(_NOT_DOMAINS).fullmatch(domain[0]):
            continue
        if compiled(_NOT_ADDRESSES).fullmatch(text, at - size_bytes, domain.end()):
            continue
        if b"://" not in before or not compiled(_URL_USER).search(before):
            yield at - size_bytes, domain.end()


def is_email(value: bytes) -> bool:
    """True if a whole value is an e-mail address."""
    return b"@" in value and next(_find_emails(value), None) == (0, len(value))


# Digits that continue a word, a fraction or a UUID are no card number.
_CARD = (
    r"[2-6](?<![A-Za-z0-9].)(?<![0-9]\..)(?<![0-9a-fA-F]{4}-.)[0-9]{3}"
    r"(?:[0-9]{9,15}|([ +.-])(?:[0-9]{6}\1[0-9]{4,5}|[0-9]{4}\1[0-9]{4}\1[0-9]{4}))"
    r"(?![A-Za-z0-9]|\.[0-9]|-[0-9a-fA-F]{4})"
)
# The prefixes and lengths of Visa, Mastercard, Mir, American Express, Diners Club, JCB, Discover,
# UnionPay and Maestro. Times since 1970 begin with 1, and dates with 19 or 20. Numbers with 19
# digits are far more often 64-bit ids than cards.
_ISSUED = (
    r"4[0-9]{15}|(?:5[0-8]|2[2-7]|35|6[0-57])[0-9]{14}|3[47][0-9]{13}"
    r"|3(?:0[0-5]|[689][0-9])[0-9]{11}"
)
# A span id has 16 hexadecimal digits, and one in 2,000 has no letter.
_ID_NAME = (
    r"(?i)(?:(?:span|trace|parent|request|correlation)[\w.-]{0,4}id|span|trace)[\"']?\s?[=:]\s?"
    r"[\"']?\Z|\bblk_-?\Z"
)
_ID_NAME_BYTES_MAX = 24
_DOUBLED_DIGITS = bytes.maketrans(b"0123456789", b"0246813579")


def card_digits(value: bytes) -> bytes | None:
    """Return the digits of a value that is a card number, with the checksum of ISO/IEC 7812."""
    digits = value.translate(None, b" +.-")
    if not compiled(_ISSUED).fullmatch(digits):
        return None
    total = sum(digits[::-2]) + sum(digits[-2::-2].translate(_DOUBLED_DIGITS))
    return digits if (total - len(digits) * ord("0")) % 10 == 0 else None


def _names_id(before: bytes) -> bool:
    """True if a text ends with the name of an id, such as ``span_id=``."""
    return compiled(_ID_NAME).search(before[-_ID_NAME_BYTES_MAX:]) is not None


def _find_cards(text: bytes) -> Iterator[Span]:
    position = 0
    while found := compiled(_CARD).search(text, position):
        start, end = found.span()
        position = start + 1
        if card_digits(found[0]) and not _names_id(
            text[max(start - _ID_NAME_BYTES_MAX, 0) : start]
        ):
            position = end
            yield start, end


# These match text in lower case, since ``re`` is much faster if a pattern begins with a literal.
_BEARER = r"bearer(?<![a-z]{7})[ \t+]{1,8}+([\w.~+/|:-]*[\w~+/-]=*+)"
_BASIC = r"authorization[\"']?[ :=>]{1,4}[\"']?(?:basic|token)[ +]([\w+/-]{8,}+=*+)"
# The whole value of a header, whose name is in another string.
_CREDENTIALS = r"""%s(?<![^\0"'\[].{5}) ([\w+/-]{8,}+=*+)(?![^\0"'\]])"""


def _find_bearer_tokens(text: bytes) -> Iterator[Span]:
    lowered = text.lower()
    for start, end in last_groups(_BEARER, lowered):
        token = text[start:end]
        if is_token(b"", token) or (len(token) > 3 and compiled("[0-9]").search(token)):
            yield start, end
    yield from last_groups(_BASIC, lowered)
    for scheme in ("basic", "token"):
        for start, end in last_groups(_CREDENTIALS % scheme, lowered):
            if is_token(b"", text[start:end]):
                yield start, end


_JWT = (
    r"eyJ(?<![A-Za-z0-9]eyJ)[\w-]{7,}+={0,2}"
    r"(?P<rest>(?:\.[\w-]*+={0,2}){1,3}\.[\w-]++|\.[\w-]{8,}+)?"
)


def _find_jwts(text: bytes) -> Iterator[Span]:
    # The pattern also consumes a first part without a rest, so that no text is read twice.
    return (found.span() for found in compiled(_JWT).finditer(text) if found["rest"])


# Each shape is valid in ``re`` and in RE2.
_API_KEYS = "|".join(
    (
        r"(?:AKIA|ASIA)[A-Z0-9]{16}",  # AWS
        r"gh[pousr]_[A-Za-z0-9]{30,}|github_pat_\w{30,}",
        r"gl(?:pat|rt|dt|ptt)-[\w-]{20,}",  # GitLab
        r"xox[abeprs]-[A-Za-z0-9-]{10,}|xapp-[0-9]-[A-Za-z0-9-]{10,}",  # Slack
        r"[sr]k_(?:live|test)_[A-Za-z0-9]{16,}|whsec_[A-Za-z0-9]{24,}",  # Stripe
        r"AIza[\w-]{35}|ya29\.[\w-]{20,}|GOCSPX-[\w-]{20,}",  # Google
        r"sk-(?:proj|ant|svcacct|admin)-[\w-]{20,}|sk-[A-Za-z0-9]{32,}",  # OpenAI and Anthropic
        r"SG\.[\w-]{22}\.[\w-]{43}",  # SendGrid
        r"npm_[A-Za-z0-9]{36}|pypi-AgE[\w-]{20,}|hf_[A-Za-z0-9]{30,}|dckr_pat_[\w-]{20,}",
        r"shp(?:at|ca|pa|ss)_[0-9a-f]{32}|do[opr]_v1_[0-9a-f]{64}",  # Shopify and DigitalOcean
        r"hv[sb]\.[\w-]{24,}|glsa_\w{32,}",  # Vault and Grafana
    )
)
# Many senders make a record of each line of a key. A full line has 64 characters, or 70
# in OpenSSH's format. It is the whole text, or follows the prefix of CRI or of syslog.
# A certificate's lines look the same, so they are masked too.
_KEY_LINE_START = r"[0-9a-f]{0,15}[A-Zg-z+/][A-Za-z0-9+/]{46}"
_KEY_LINE_HINT = rf"(?:(?m:^)|[^\nA-Za-z0-9+/]){_KEY_LINE_START}"
_KEY_LINE = (
    rf"(?:(?<![^\0])|(?<= F )|(?<=\]: ))(?={_KEY_LINE_START})"
    r"([A-Za-z0-9+/=]{64}(?:[A-Za-z0-9+/=]{6})?)\r?\n?(?![^\0])"
)
_KEY_LINE_LETTERS_MIN = 10


def _is_base64(line: bytes) -> bool:
    """False for a hexadecimal digest, a path or a long name."""
    counts = (len(compiled(letter).findall(line)) for letter in ("[A-Z]", "[a-z]"))
    return min(counts) >= _KEY_LINE_LETTERS_MIN and not line.isalpha()


def _find_api_keys(text: bytes) -> Iterator[Span]:
    if compile_hint(DETECTORS["api-key"].hint).search(text):
        yield from last_groups(f"(?<![A-Za-z0-9])(?:{_API_KEYS})", text)
        yield from (span for span in last_groups(_KEY_LINE, text) if _is_base64(text[slice(*span)]))
        yield from _in_places("api-key", text)


# The user and the password of an HTTP client, as in auth=('ann', 'x') or BasicAuth('ann', 'x').
_AUTH = r"auth(?:(?<![a-z]auth)|(?<=basicauth)|(?<=digestauth))"
_AUTH_PAIR = (
    rf"""{_AUTH}(?:["']?(?: ?[=:] ?)?\(|["'] ?: ?\[)\s*+{LITERAL}\s*+,\s*+{PREFIX}"""
    r"""(?:"((?:[^"\\]++|\\.)++)"|'((?:[^'\\]++|\\.)++)')[\s,]*+[)\]]"""
)
_AUTH_ARRAY = rf"""{_AUTH}" ?: ?\[\s*+{DOUBLE_QUOTED}\s*+,\s*+"((?:[^"\\]++|\\.)++)"\s*+\]"""
_AUTH_HINT = r"""(?i:auth)[\\"' =:]*[(\[](?:\s|\\+[nrt])*[\w&]*\\*["']"""


def _find_passwords(text: bytes) -> Iterator[Span]:
    if compile_hint(DETECTORS["password"].hint).search(text):
        yield from _in_places("password", text)
        yield from find_sql_passwords(text)
        yield from find_command_passwords(text)
        yield from last_groups(_AUTH_PAIR, text.lower())


def _find_passwords_in_json(text: bytes) -> Iterator[Span]:
    yield from find_command_passwords_in_json(text)
    if b"[" in text:
        yield from last_groups(_AUTH_ARRAY, text.lower())


_OCTET = r"(?:25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"
_FIRST_OCTETS = ("1[0-9][0-9]|2[0-4][0-9]|25[0-5]", "[1-9][0-9]", "[0-9]")
# The pattern begins with the first dot, because ``re`` finds a literal quickly. A fifth number is a
# port in the notation of tcpdump if it is large, and else a part of a version.
_IPV4 = (
    r"\.(?=[0-9]{1,3}+\.)(?:"
    + "|".join(rf"(?<=(?<![A-Za-z0-9])(?<![0-9]\.)({first})\.)" for first in _FIRST_OCTETS)
    + rf"){_OCTET}\.{_OCTET}\.{_OCTET}(?![A-Za-z0-9]|\.[0-9]{{1,3}}(?![0-9:]| >)"
    r"|\.(?:RELEASE|Final|GA|jar|el[0-9])|-(?:SNAPSHOT|alpha|beta|rc|[0-9]+\.el[0-9]))"
)
# This finds the places around which the slower pattern for IPv6 is tried.
_IPV6_MIDDLE = r":(?::|(?:[0-9a-fA-F]{1,4}+:){5})"
_IPV6_BYTES_MAX = 64
_VERSION_WORDS = (b"version", b"firmware", b"build", b"release", b"ver", b"rv", b"v")
_VERSION_SEPARATORS = b" :=/(_-\"'"
_BEFORE_VERSION = (
    r"(?:(?i:version|firmware|\b(?:build|release|ver|rv|v))[\"']?[ :=/(_-]{1,3}[\"']?"
    r"|(?<![\w/.-])(?:[A-Z]{1,8}\.(?=.[a-z]))?[A-Z][A-Za-z]{1,24}/|\w(?:==|~~))\Z"
)
_BEFORE_VERSION_BYTES_MAX = 32
_IPV6 = (
    r"(?<![A-Za-z0-9])(?<![0-9a-fA-F:]:)(?:[0-9a-fA-F]{0,4}:){2,8}"
    r"(?:[0-9]{1,3}(?:\.[0-9]{1,3}){3}|[0-9a-fA-F]{1,5})?+(?![A-Za-z0-9_]|:[0-9a-fA-F:])"
)
_IPV6_HINT = r"[0-9a-fA-F]::|::[0-9a-fA-F]|(?:[0-9a-fA-F]{1,4}:){6}[0-9a-fA-F]"


def _names_version(before: bytes) -> bool:
    """True if a text ends with the name of a version, or with a product such as ``Chrome/``."""
    is_possible = before.endswith((b"/", b"==", b"~~")) or (
        before.rstrip(_VERSION_SEPARATORS).lower().endswith(_VERSION_WORDS)
    )
    return is_possible and compiled(_BEFORE_VERSION).search(before) is not None


def _find_ip_addresses(text: bytes) -> Iterator[Span]:
    for found in compiled(_IPV4).finditer(text):
        start = found.start(found.lastindex or 0)
        if not _names_version(text[max(start - _BEFORE_VERSION_BYTES_MAX, 0) : start]):
            yield start, found.end()
    position = 0
    while middle := compiled(_IPV6_MIDDLE).search(text, position):
        first = max(middle.start() - _IPV6_BYTES_MAX, position)
        position = middle.end()
        for found in compiled(_IPV6).finditer(text, first, middle.start() + _IPV6_BYTES_MAX):
            if found.start() <= middle.start() < found.end():
                position = max(position, found.end())
                if size_bytes := _ipv6_size(found[0]):
                    yield found.start(), found.start() + size_bytes


def _ipv6_size(text: bytes) -> int:
    """Return the size of the IPv6 address with which a text begins, or 0."""
    if text.lower().startswith(b"::ffff:") and b"." in text:
        return 0  # Its IPv4 address alone has the same hash as in other lines.
    # Java writes a port after an address without brackets.
    return next((len(part) for part in (text, text.rpartition(b":")[0]) if _is_ipv6(part)), 0)


def _is_ipv6(text: bytes) -> bool:
    """False for ``Face::add`` of C++, and for eight pairs of digits, which identify hardware."""
    if b"::" not in text and (text.count(b":") < 6 or len(text) == len("00:" * 8) - 1):
        return False
    try:
        IPv6Address(text.decode())
    except ValueError:
        return False
    return compiled("[0-9]").search(text) is not None


DETECTORS: Mapping[str, Detector] = {
    "email": Detector(
        "e-mail addresses",
        r"[\w.+\x80-\xff-]@[\w.\x80-\xff-]+\.[A-Za-z\xc3-\xd4]",
        _find_emails,
    ),
    "card-number": Detector(
        "payment card numbers with a valid checksum",
        r"(?:\b|_|\\[bfnrt])[2-6][0-9]{3}(?:[0-9]{10,12}(?:\b|_)|[ +.-][0-9]{4,6}[ +.-][0-9]{4})",
        _find_cards,
    ),
    "bearer-token": Detector(
        "tokens after Bearer or Basic, and in fields such as access_token",
        r"(?i:bearer[ \t+\\]|(?:basic|token)[ +][\w+/-]{8})",
        _find_bearer_tokens,
    ),
    "jwt": Detector("JSON Web Tokens", r"eyJ[\w-]{7}", _find_jwts),
    "api-key": Detector(
        "private keys, the API keys of well-known services, and fields such as api_key",
        f"{_API_KEYS}|{_hint_of_places('api-key')}|{_KEY_LINE_HINT}",
        _find_api_keys,
    ),
    "password": Detector(
        "passwords in URLs, in SQL, in commands, and in fields such as password",
        f"{_hint_of_places('password')}|{SQL_HINT}|{COMMAND_HINT}|{_AUTH_HINT}",
        _find_passwords,
        is_delimited=True,
        find_copies=copies_of_sql_passwords,
        find_in_json=_find_passwords_in_json,
    ),
    "ip-address": Detector(
        "IPv4 and IPv6 addresses",
        rf"[0-9]\.[0-9]{{1,3}}\.[0-9]{{1,3}}\.[0-9]|{_IPV6_HINT}",
        _find_ip_addresses,
    ),
}
