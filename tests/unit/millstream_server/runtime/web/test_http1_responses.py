"""Responses are encoded as h11 encodes them."""

from http.client import responses

import h11
import pytest

from millstream.transport.header_fields import Fields
from millstream_server.runtime.web.http1_responses import ResponseEncoder

LENGTH = (b"content-length", b"20")


@pytest.mark.parametrize("method", [b"POST", b"HEAD"])
@pytest.mark.parametrize("version", [b"1.0", b"1.1"])
@pytest.mark.parametrize(
    ("status", "fields"),
    [(200, []), (200, [LENGTH]), (204, []), (304, []), (405, [LENGTH, (b"connection", b"close")])],
)
def test_a_response_equals_that_of_h11(
    method: bytes, version: bytes, status: int, fields: Fields
) -> None:
    parts = [] if method == b"HEAD" or status in (204, 304) else [b"a" * 17, b"bcd"]
    reference = h11.Connection(h11.SERVER)
    reference.receive_data(b"%s / HTTP/%s\r\nhost: node\r\n\r\n" % (method, version))
    reference.next_event()
    head = h11.Response(status_code=status, headers=fields, reason=responses[status])
    expected = b"".join(map(reference.send, [head, *map(h11.Data, parts), h11.EndOfMessage()]))
    encoder = ResponseEncoder(method, version, status, fields, closes=False)
    encoded = b"".join([encoder.begin(), *map(encoder.part, parts), encoder.end(b"")])
    assert encoded.lower() == expected.lower()
    assert encoder.closes == (reference.our_state is h11.MUST_CLOSE)


@pytest.mark.parametrize("size", [19, 21])
def test_a_body_must_have_its_declared_length(size: int) -> None:
    with pytest.raises(ValueError, match="content-length"):
        ResponseEncoder(b"POST", b"1.1", 200, [LENGTH], closes=False).end(bytes(size))


def test_a_header_cannot_contain_a_line_break() -> None:
    with pytest.raises(h11.LocalProtocolError):
        ResponseEncoder(b"POST", b"1.1", 200, [(b"a", b"1\r\nb: 2")], closes=False)
