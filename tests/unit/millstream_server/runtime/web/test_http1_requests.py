"""A request means the same, whichever request preceded it on its connection."""

from random import Random

import h11
import pytest

from millstream_server.runtime.web.http1_requests import RequestHead, RequestMark, RequestParser

EXTRAS = [
    b"",
    b"authorization: Bearer a\r\n",
    b"authorization: Bearer b\r\n",
    b"Authorization: Bearer  b \r\n",
    b"connection: keep-alive\r\n",
    b"content-length: 3\r\n",
    b"x: 1\r\n content-length: 3\r\n",
    b" , 3\r\n",
    b"x: 1\n",
    b"expect: 100-continue\r\n",
    b"connection: close\r\n",
    b"upgrade: h2c\r\n",
    b"transfer-encoding: chunked\r\n",
]
LENGTHS = [b"3", b"0", b"2", b"12", b"003", b"+3", b"3 ", b"3,3", b"1_0", b"", b"9" * 30]


def request(length: bytes, extra: bytes) -> bytes:
    return b"POST / HTTP/1.1\r\nHost: node\r\nContent-Length: %s\r\n%s\r\nabc" % (length, extra)


def parse(parser: RequestParser, *parts: bytes) -> list[object]:
    """Return the events, and the parser's state after each."""
    events: list[object] = []
    for part in parts:
        parser.feed(part)
        try:
            while (event := parser.next_event()) is not None:
                events += event, (parser.is_in_body, parser.allows_next, parser.expects_continue)
                if event is RequestMark.EXCESS:
                    return events
        except h11.RemoteProtocolError as error:
            return [*events, str(error)]
    return events


@pytest.mark.slow
def test_the_previous_request_does_not_change_how_a_request_is_parsed() -> None:
    chance = Random(1)
    for _ in range(5_000):
        parser, extra = RequestParser(), chance.choice(EXTRAS)
        parse(parser, request(b"3", extra))
        if not parser.allows_next:
            continue
        parser.start_next()
        data = request(chance.choice(LENGTHS), chance.choice([extra, chance.choice(EXTRAS)]))
        if chance.random() < 0.3:
            at = chance.randrange(len(data))
            data = data[:at] + chance.randbytes(chance.randrange(2)) + data[at + 1 :]
        at = len(data) - chance.choice([0, 1, 3, chance.randrange(len(data))])
        parts = data[:at], data[at:]
        assert parse(parser, *parts) == parse(RequestParser(), *parts)


def test_a_head_that_differs_only_in_values_is_parsed_once(monkeypatch: pytest.MonkeyPatch) -> None:
    parser = RequestParser()
    parse(parser, request(b"3", b"Tenant: a\r\n"))
    monkeypatch.delattr(h11, "Connection")
    for length, more in ((b"4", b"d"), (b"10", b"defghij")):
        parser.start_next()
        fields = [(b"host", b"node"), (b"content-length", length), (b"tenant", more)]
        head = RequestHead(b"POST", b"/", b"1.1", fields)
        events = parse(parser, request(length, b"Tenant: %s\r\n" % more), more)[::2]
        assert events == [head, b"abc", more, RequestMark.END_OF_BODY]
