"""Decides whether the value of a name is a secret, or which parts of it are."""

from collections.abc import Iterator

from millstream_server.logs.formats.table.shared import QUOTED
from millstream_server.logs.masking.expressions import Span, compiled, last_groups
from millstream_server.logs.masking.literals import CALL, LOOKUP, SCHEMES

ERROR_CLASS = r"(?:[a-z][a-z0-9_]*+\.)*+(?:[A-Z][A-Za-z]*)?(?:Error|Exception)"
#: The words with which programs describe a secret instead of printing it.
STATES = (
    "missing|required|invalid|valid|expired|revoked|empty|unset|not set|present|configured|ok"
    "|enabled|disabled|failed|changed|updated|timeout|unauthorized|forbidden|mismatch"
)
_NO_VALUE = r"(?i)yes|no|true|false|null|none|nil|undefined|<nil>|\(null\)"
_NOT_KEY = "|".join(
    (
        rf"(?i:{STATES}|[\[<(]?(?:redacted|filtered|hidden)[\]>)]?)",
        # The source lines of a traceback name variables.
        r"(?:self|settings|config|args|process\.env)\.[A-Za-z_.]++|\$\{?[A-Z]++_[A-Z_]++\}?",
        LOOKUP,
        r"(?:[\w.~-]*+/[\w./-]*|[\w-]++)\.(?:pem|key|p12|jks|json):?",  # The file with the key
    )
)
_PRIVATE_KEY = r"-----BEGIN [A-Z ]*PRIVATE KEY-----"
_UNPRONOUNCEABLE = r"(?i:[a-z]*(?:[b-df-gj-np-tv-xz]{5}|q[a-km-tv-z])[a-z]*+\Z)"
_WORD = rf"(?=.{{,19}}\Z)(?!{_UNPRONOUNCEABLE})(?:[A-Z]?[a-z_.:-]++|[A-Z_]++)"
# One in 64 passwords in Base64 begins with a slash too, so the first name must be readable.
_FIRST_FOLDER = r"(?:[A-Z]?[a-z_.\x80-\xff-]{2,}+ ?)++[0-9]?|(?:[a-z0-9_.-]++|[A-Z]++)(?=/)"
_PATH = rf"/(?:(?:{_FIRST_FOLDER})(?:/[\w./@ \x80-\xff-]*+)?)?"
# An object has a readable class or first field, and its brackets match.
_OBJECT_OUTLINE = (
    r"(?:(?=[\w.:]*(?:[a-z]{3}|JWT|UUID|\([a-z_]{3,}+=))(?:new )?[\w.:]++ ?)?"
    r"(?:\(.*\)|\[.*\]|\{.*\}|<.*>)\Z"
)
_NOT_TOKEN = "|".join(
    (
        r"-?[0-9]{1,6}+\.[0-9]++(?:e-?[0-9]++)?(?:[mnu]?s|\xc2\xb5s)?",  # A measurement
        r"[0-9]{4}-[0-9]{2}-[0-9]{2}(?:T[0-9:.+Z-]++)?",
        rf"{ERROR_CLASS}:?|(?:com|org)\..*|(?:[a-z]++\.)++[\w$]++@[0-9a-f]++",
        r"(?=.* )(?=.*\b[A-Za-z][a-z]{2,}+\b|[^a-z]*+\Z)[\w ,.:'()/\x80-\xff-]++",  # A sentence
        rf"{SCHEMES} .*|[A-Z][\w-]++ [A-Za-z_]{{2,}}+=.*",
        # An object is searched for the names within it.
        rf"""(?s:(?={_OBJECT_OUTLINE})(?:{CALL}\("""
        r"""|[\w.]*+[(\[{<]++(?:[\s"'|]|[\w./-]*+[ ,=:(\]>)}])).*)(?<=[)\]}>])""",
        r"""<[a-z_]++(?:\.\w++)*+|(?:[A-Z][a-z]++)++\{[0-9a-z]*+|[\[{]++["'].*""",
    )
)
_TOKEN_BYTES_MIN = 8
#: The start of each value that ``is_random`` accepts, in the syntax of ``re`` and of RE2.
RANDOM_HINT = r"[\w.~+/=%:|!-]{16}"
_RANDOM = r"(?!0x|/)(?=.*[0-9])(?=.*[A-Za-z])(?=.*[A-Za-z0-9]{14})[\w.~+/=%:|!-]{16,}+"
_NEXT_PAIR = r"[,;&|](?:[a-z_]++|[A-Z_]++|(?:[A-Z]?[a-z]{3,}+_?)++(?:I[Dd])?)=\w"
_CREDENTIALS = (
    rf"""\[?["']?{SCHEMES} ++(?!\w++=[^=\s])"""
    rf"""((?:(?!\\[rn]|{_NEXT_PAIR})\S)*[^\s"',;.)\]}}\\])"""
)
_SIGNATURE = r"""(?i)(?:signature|response)="?([\w+/%=-]{16,}+)"""
_BARE_COOKIE = r"""(?:[^\s;"'\\,\]}]|[,'\]}]++(?=[^\s"']))*+"""
_COOKIE = rf"""(?:\[?["']?|; ?)([^\s=;,"']++)(?:=(?:"({QUOTED})"|({_BARE_COOKIE})))?"""
_LOGIN_COOKIE = r"(?i)sess|sid\b|auth|token|jwt|[cx]srf|remember|log(?:ged_?)?in|identity|symfony"


def is_password(_name: bytes, value: bytes) -> bool:
    """True unless a value says that there is no password, or only that there is one."""
    return not compiled(_NO_VALUE).fullmatch(value)


def is_password_or_other(name: bytes, value: bytes) -> bool:
    """For ``PWD`` and ``passwd``, which also name a folder and a file."""
    return is_password(name, value) and not compiled(_PATH).fullmatch(value)


def is_key(name: bytes, value: bytes) -> bool:
    """True unless a value describes a key or refers to one, as in ``api_key=api_key``."""
    if value.lower() == name.lower() or _has_only_inner_secret(value):
        return False
    return is_password(name, value) and not compiled(_NOT_KEY).fullmatch(value)


def _has_only_inner_secret(value: bytes) -> bool:
    """True for ``Bearer x`` and a PEM block, whose secret must have the same hash as elsewhere."""
    has_scheme = any(end == len(value) for _, end in credentials_in(value))
    return has_scheme or compiled(_PRIVATE_KEY).match(value) is not None


def is_key_or_other(name: bytes, value: bytes) -> bool:
    """For ``pass`` and ``secret``, which also name counts, URLs and objects of Kubernetes."""
    count = r"[0-9]{1,3}(?:[./][0-9]++)?%?"
    other = count + r"""|[a-z0-9-]++/[a-z0-9.-]++|(?:https?://|crypt\(|\{\s*+"secretName")(?s:.*)"""
    return is_key(name, value) and not compiled(other).fullmatch(value)


def is_token(_name: bytes, value: bytes) -> bool:
    """False for a word, a sentence, a measurement, a class, an object and any short value."""
    return _may_be_token(value) and not compiled(_WORD).fullmatch(value)


def is_token_or_word(name: bytes, value: bytes) -> bool:
    """Like ``is_token``, for the value of a pair, where a person may have chosen a word."""
    return is_token(name, value) or (_may_be_token(value) and is_key(name, value))


def _may_be_token(value: bytes) -> bool:
    return len(value) >= _TOKEN_BYTES_MIN and not compiled(_NOT_TOKEN).fullmatch(value)


def is_random(_name: bytes, value: bytes) -> bool:
    """True for a long run of letters and digits. A UUID has none."""
    return compiled(_RANDOM).fullmatch(value) is not None


def is_random_credential(name: bytes, value: bytes) -> bool:
    """Like ``is_random``. Django's cookie is ``sessionid``, but ``sessionId`` is for tracing."""
    return not name.endswith((b"Id", b"nID")) and is_random(name, value)


def is_bare_credential(name: bytes, value: bytes) -> bool:
    """A header ``Authorization`` may lack a scheme, but the word also precedes names and states."""
    return is_token(name, value) and bool(compiled(r"(?=.*[0-9])[^: ]{20}").match(value))


def credentials_in(value: bytes) -> Iterator[Span]:
    """Yield the credentials after the scheme in the value of a header such as ``Authorization``."""
    found = compiled(_CREDENTIALS).match(value)
    if found and not compiled(r"[A-Z]?[a-z]{1,18}+:?|<\w++>|\W++").fullmatch(found[1]):
        yield found.span(1)
    elif compiled(r"[\w-]++ \w++=").match(value):
        yield from last_groups(_SIGNATURE, value)


def cookies_in(value: bytes) -> Iterator[Span]:
    """Yield the values of the cookies that may log a user in. Preferences and attributes stay."""
    position = 0
    while cookie := compiled(_COOKIE).match(value, position):
        position = cookie.end()
        last = cookie.lastindex or 1
        if is_random(b"", cookie[last]) or (last > 1 and compiled(_LOGIN_COOKIE).search(cookie[1])):
            yield cookie.span(last)
        if not value.startswith(b";", position):
            break
