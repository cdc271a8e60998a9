"""Messages, timeouts and statuses in the bodies and headers of gRPC-Web and Connect."""

import base64
import gzip
import json
from contextlib import suppress

import grpc
import pytest
from hypothesis import given, seed
from hypothesis import strategies as st

from millstream.transport.messages import MessageFault, prefix
from millstream_protocol.errors import ServiceError
from millstream_server.runtime.network.channels import MESSAGE_BYTES_MAX
from millstream_server.runtime.web.protocols import WebProtocol
from millstream_server.runtime.web.statuses import Status

IN_ENVELOPES = st.sampled_from(["grpc-web", "grpc-web-text", "connect+proto"])


def protocol(kind: str, **fields: bytes) -> WebProtocol:
    named = {name.replace("_", "-").encode(): value for name, value in fields.items()}
    found = WebProtocol.of({b"content-type": f"application/{kind}".encode(), **named})
    assert found is not None
    return found


@seed(1)
@given(IN_ENVELOPES, st.binary())
def test_a_message_comes_out_of_its_envelope(kind: str, message: bytes) -> None:
    one = protocol(kind, grpc_encoding=b"gzip", connect_content_encoding=b"gzip")
    assert one.request(one.envelope(message)) == message
    assert one.request(one.envelope(gzip.compress(message), 1)) == message


@seed(2)
@given(st.lists(st.binary()))
def test_text_may_be_encoded_in_pieces(pieces: list[bytes]) -> None:
    message = b"".join(pieces)
    body = b"".join(map(base64.b64encode, [prefix(len(message)), *pieces]))
    assert protocol("grpc-web-text").request(body) == message


@seed(3)
@given(IN_ENVELOPES, st.binary(), st.integers(1, 255))
def test_anything_but_one_whole_message_is_refused(kind: str, message: bytes, number: int) -> None:
    one = protocol(kind)
    whole = one.envelope(message)
    for body in (whole[:-number], whole * 2, one.envelope(message, number)):
        with pytest.raises(ServiceError, match="INVALID_REQUEST"):
            one.request(body)


@seed(4)
@given(IN_ENVELOPES | st.just("proto"), st.binary())
def test_noise_raises_only_refusals(kind: str, noise: bytes) -> None:
    one = protocol(kind, grpc_encoding=b"gzip", content_encoding=b"gzip")
    for body in (noise, one.envelope(noise, 1)):
        with suppress(ServiceError, MessageFault):
            one.request(body)


def test_compression_is_gzip_and_has_a_limit() -> None:
    large = gzip.compress(bytes(MESSAGE_BYTES_MAX + 1), 1)
    with pytest.raises(MessageFault, match="larger than max"):
        protocol("proto", content_encoding=b"gzip").request(large)
    with pytest.raises(ServiceError, match="identity or gzip"):
        protocol("proto", content_encoding=b"br").request(b"")


def test_time_outs() -> None:
    assert protocol("JSON; charset=utf-8", connect_timeout_ms=b"1500").timeout_s() == 1.5
    assert protocol("grpc-web", grpc_timeout=b"2S").timeout_s() == 2
    assert protocol("json").timeout_s() is None
    with pytest.raises(ServiceError, match="connect-timeout-ms is not a valid timeout"):
        protocol("json", connect_timeout_ms=b"-1").timeout_s()


@seed(5)
@given(st.sampled_from(list(grpc.StatusCode)[1:]), st.text())
def test_no_message_breaks_a_status(code: grpc.StatusCode, text: str) -> None:
    status = Status(code, f"{text}\r\n", [(b"hint", b"1")])
    assert len(status.grpc_web_trailers().splitlines()) == 3
    end = json.loads(status.connect_end())
    assert (end["error"]["message"], end["metadata"]) == (status.message, {"hint": ["1"]})
    assert status.http_status >= 400
