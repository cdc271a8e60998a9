"""A request whose body comes from the user's template, such as ``{"text": "{{summary}}"}``.

A template only inserts values, and each value is escaped for its place. No log line can therefore
change the structure of the body, and a template that is valid once is valid for every notification.
"""

import html
import re
from collections.abc import Callable, Iterator
from urllib.parse import quote_plus
from xml.parsers import expat

import msgspec

from millstream_server.alerts.delivery.payloads import text, webhook
from millstream_server.alerts.delivery.payloads.notification import (
    Destination,
    HttpPost,
    Notification,
)
from millstream_server.alerts.delivery.payloads.urls import check_url
from millstream_server.runtime.text.control_characters import visible_lines

TEMPLATE_BYTES_MAX = 8 * 1024
HEADERS_MAX = 20
_HEADER_BYTES_MAX = 4096
_DEFAULT_CONTENT_TYPE = "application/json"
_PLACEHOLDER = re.compile(r"\{\{([^{}]*)\}\}")
_MAPS = ("labels.", "group.")
_MEDIA_TYPE = re.compile(r'([\w.+-]+/[\w.+-]+)( *; *charset="?utf-8"?)?', re.ASCII | re.IGNORECASE)
_HEADER_NAME = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+")
_OWN_HEADERS = ("connection", "content-length", "content-type", "transfer-encoding")
_EMPTY_NOTIFICATION = Notification(
    id="", cluster="", rule="", kind="test", status="firing", summary="", started_ms=0, at_ms=0
)


class _Placeholder(msgspec.Struct, frozen=True):
    name: str
    #: True between the double quotes of a JSON string. It has no meaning in other formats.
    is_in_string: bool


#: Returns the text that replaces a placeholder, given its value.
_Escape = Callable[[_Placeholder, object], str]


class _Format(msgspec.Struct, frozen=True):
    escape: _Escape
    #: Raises ValueError if some values would make the template invalid.
    check: Callable[[str], None] = lambda template: None


def check(destination: Destination) -> None:
    """Raise ValueError unless every notification gives a valid request."""
    check_url(destination.url)
    _check_headers(destination)
    if any("{{" in secret for secret in (destination.url, *destination.headers.values())):
        raise ValueError("only the body can have placeholders, not the URL or a header")
    template = destination.body_template
    if not 0 < len(template.encode()) <= TEMPLATE_BYTES_MAX:
        raise ValueError(f"a template needs a body of 1 to {TEMPLATE_BYTES_MAX} bytes")
    names = _values(_EMPTY_NOTIFICATION)
    for part in _parts(template):
        if isinstance(part, str):
            if "{{" in part:
                raise ValueError("the body has {{ without a name and }}")
        elif part.name not in names and not (part.name.startswith(_MAPS) and part.name[-1] != "."):
            raise ValueError(
                f"the body has the unknown placeholder {text.shortened(part.name, 40)!r}; use "
                f"{', '.join(names)}, labels.NAME or group.FIELD"
            )
    _format_of(destination.content_type).check(template)


def request(destination: Destination, notification: Notification) -> HttpPost:
    """Return the request for a valid destination."""
    values = _values(notification)
    escape = _format_of(destination.content_type).escape
    body = _filled(destination.body_template, lambda part: escape(part, _value(values, part.name)))
    content_type = destination.content_type or _DEFAULT_CONTENT_TYPE
    if content_type.lower().startswith("text/") and ";" not in content_type:
        content_type += "; charset=utf-8"
    return HttpPost(
        url=destination.url,
        body=body.encode(),
        content_type=content_type,
        headers=destination.headers,
    )


def _values(notification: Notification) -> dict[str, object]:
    texts = {"title": text.headline(notification), "text": text.report(notification)}
    return texts | webhook.values(notification)


def _value(values: dict[str, object], name: str) -> object:
    """Return None for a label or field that the notification does not have."""
    key, _, entry = name.partition(".")
    value = values[key]
    return value.get(entry) if entry and isinstance(value, dict) else value


def _parts(template: str) -> Iterator[str | _Placeholder]:
    is_in_string = False
    for number, part in enumerate(_PLACEHOLDER.split(template)):
        if number % 2:
            yield _Placeholder(part.strip(), is_in_string)
        else:
            quotes = re.sub(r"\\.", "", part).count('"')
            is_in_string ^= quotes % 2 == 1
            yield part


def _filled(template: str, text_for: Callable[[_Placeholder], str]) -> str:
    return "".join(part if isinstance(part, str) else text_for(part) for part in _parts(template))


def _as_text(value: object) -> str:
    if isinstance(value, str):
        return value
    if isinstance(value, float):
        return text.double_text(value)
    return "" if value is None else msgspec.json.encode(value).decode()


def _escape_json(placeholder: _Placeholder, value: object) -> str:
    if placeholder.is_in_string:
        return msgspec.json.encode(_as_text(value)).decode()[1:-1]
    return msgspec.json.encode(value).decode()


def _escape_form(placeholder: _Placeholder, value: object) -> str:
    return quote_plus(_as_text(value))


def _escape_markup(placeholder: _Placeholder, value: object) -> str:
    """XML has no way to write most control characters, U+FFFE and U+FFFF."""
    return html.escape(re.sub("[\ufffe\uffff]", "\ufffd", visible_lines(_as_text(value))))


def _escape_plain(placeholder: _Placeholder, value: object) -> str:
    return visible_lines(_as_text(value))


def _check_json(template: str) -> None:
    """``null`` is valid only where every value is, and ``x`` completes no escape sequence."""
    try:
        msgspec.json.decode(_filled(template, lambda part: "x" if part.is_in_string else "null"))
    except (msgspec.DecodeError, RecursionError) as error:
        problem = re.sub(r"^JSON is malformed: | \(byte \d+\)$", "", str(error))
        raise ValueError(
            f"the body is not valid JSON ({problem}); for another format, set the content type"
        ) from None


def _check_html(template: str) -> None:
    """Entities are decoded only in text and in the quoted value of an attribute."""
    marked = _filled(template.replace("\0", ""), lambda part: "\0")
    for raw in re.finditer(r"(?is)<!\[CDATA\[.*?\]\]>|<!--.*?-->|<(script|style)\b.*?</\1", marked):
        if "\0" in raw[0]:
            raise ValueError("a placeholder cannot be in a comment, a script, a style or CDATA")
    for tag in re.findall(r"""<(?:[^<>"']|"[^"]*"|'[^']*')*>""", marked):
        if "\0" in re.sub(r""""[^"]*"|'[^']*'""", "", tag):
            raise ValueError("a placeholder in a tag must be in the quoted value of an attribute")


def _check_xml(template: str) -> None:
    _check_html(template)
    try:
        expat.ParserCreate().Parse(_filled(template, lambda part: "&amp;"), True)
    except expat.ExpatError as error:
        problem = f"{expat.ErrorString(error.code)} in line {error.lineno}"
        raise ValueError(f"the body is not valid XML ({problem})") from None


def _format_of(content_type: str) -> _Format:
    found = _MEDIA_TYPE.fullmatch(content_type or _DEFAULT_CONTENT_TYPE)
    media_type = found[1].lower() if found else ""
    if media_type.endswith(("/json", "+json")):
        return _Format(_escape_json, _check_json)
    if media_type.endswith(("/xml", "+xml")):
        return _Format(_escape_markup, _check_xml)
    if media_type == "text/html":
        return _Format(_escape_markup, _check_html)
    if media_type == "application/x-www-form-urlencoded":
        return _Format(_escape_form)
    if media_type == "text/plain":
        return _Format(_escape_plain)
    raise ValueError(
        "the content type must be application/json, application/x-www-form-urlencoded, "
        "application/xml, text/html or text/plain, in UTF-8"
    )


def _check_headers(destination: Destination) -> None:
    """An error quotes no header, because a mistaken name may contain the secret value."""
    headers = destination.headers
    size = sum(len(name) + len(value) for name, value in headers.items())
    if len(headers) > HEADERS_MAX or size > _HEADER_BYTES_MAX:
        raise ValueError(
            f"there can be {HEADERS_MAX} headers with {_HEADER_BYTES_MAX} bytes in all"
        )
    if not all(map(_HEADER_NAME.fullmatch, headers)):
        raise ValueError("the name of a header must be a word such as X-Api-Key")
    if not all(re.fullmatch("[!-~]([ -~]*[!-~])?", value) for value in headers.values()):
        raise ValueError(
            "the value of a header must be printable ASCII, without spaces at its ends"
        )
    names = {name.lower() for name in headers}
    if len(names) < len(headers):
        raise ValueError("two headers have the same name")
    if not names.isdisjoint(_OWN_HEADERS):
        raise ValueError(f"these headers are set automatically: {', '.join(_OWN_HEADERS)}")
    if "authorization" in names and re.match("[a-zA-Z]+://[^/?#]*@", destination.url):
        raise ValueError("use either a user in the URL or the header Authorization")
