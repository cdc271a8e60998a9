"""The most expensive input that a client without valid credentials can send to a node's ports."""

import gzip
import struct
from base64 import b64encode

from millstream.transport.frames import (
    CONTINUATION,
    DATA,
    END_STREAM,
    FIRST_FRAME_MAX,
    HEADERS,
    INITIAL_WINDOW_SIZE,
    PING,
    PREFACE,
    ErrorCode,
    frame,
    header_frames,
    reset_stream,
    settings_frame,
    window_update,
)
from millstream.transport.header_fields import encode_fields
from millstream.transport.messages import prefix

PUBLISH, WATCH = b"/millstream.v1.BrokerService/Publish", b"/grpc.health.v1.Health/Watch"
GRPC, CONNECT_STREAM = b"application/grpc", b"application/connect+proto"
GREETING = PREFACE + settings_frame({})
_MIB = 1024 * 1024
# Both have almost the size limit of the headers. One wide character makes Python store four bytes
# for each character of the password.
_MANY_FIELDS = [(b"%02x" % (number % 256), b"ab") for number in range(430)]
_WIDE_PASSWORD = [(b"authorization", b"Basic " + b64encode("a:\U0001f511".encode() + b"x" * 11000))]
_WRONG_TOKEN = [(b"authorization", b"Bearer mst_%b_%b" % (b"0" * 16, b"f" * 64))]


def headers(stream_id, path, content_type=GRPC, more=(), method=b"POST", *, end=False):
    """Encode the frames that open a stream."""
    pseudo = [(b":method", method), (b":scheme", b"http"), (b":path", path)]
    block = encode_fields([*pseudo, (b"content-type", content_type), *more])
    return header_frames(stream_id, block, FIRST_FRAME_MAX, end_stream=end)


def _ids(count, first=1):
    return range(first, first + 2 * count, 2)


def _health_request(size):
    """Encode a health request with a service name of this size, as a varint of three bytes."""
    return b"\x0a" + bytes((size & 127 | 128, size >> 7 & 127 | 128, size >> 14)) + b"x" * size


def _bomb():
    packed = gzip.compress(_health_request(900_000))
    return b"\1" + len(packed).to_bytes(4) + packed


def _huge_messages():
    start = prefix(16 * _MIB) + bytes(_MIB // 4)
    return b"".join(headers(one, PUBLISH) + frame(DATA, 0, one, start) for one in _ids(12))


def _gzip_bombs():
    encodings = [(b"grpc-encoding", b"gzip"), (b"connect-content-encoding", b"gzip")]
    kinds = [(WATCH, GRPC), (WATCH, CONNECT_STREAM), (PUBLISH, GRPC)] * 4
    return b"".join(
        headers(one, *kind, encodings) + frame(DATA, END_STREAM, one, _bomb())
        for one, kind in zip(_ids(12), kinds, strict=True)
    )


def _watches(count, content_type, more):
    request = _health_request(1000)
    body = prefix(len(request)) + request
    return b"".join(
        headers(one, WATCH, content_type, more) + frame(DATA, END_STREAM, one, body)
        for one in _ids(count)
    )


def _full_table(first_id, padding):
    """Fill the HPACK table with entries that each come from a header block of their own."""
    start = headers(1, WATCH, more=[(b"padding", padding)])[9:]
    return b"".join(
        header_frames(one, start + b"\x40\2ab\2cd", FIRST_FRAME_MAX, end_stream=False)
        for one in _ids(130, first_id)
    )


def _endless_headers():
    piece = bytes(FIRST_FRAME_MAX)
    block = frame(HEADERS, 0, 999, piece) + frame(CONTINUATION, 0, 999, piece) * 2
    return _full_table(1, b"x" * 15_000) + block[:-1]


def _unread_responses():
    asked = [(b"access-control-request-headers", b"a" * 15_000)]
    preflights = (
        headers(one, PUBLISH, more=asked, method=b"OPTIONS", end=True) for one in _ids(20)
    )
    unknown = (headers(one, b"/a.b/" + b"\xff" * 15_000, CONNECT_STREAM) for one in _ids(20, 41))
    no_window = settings_frame({INITIAL_WINDOW_SIZE: 0})
    return b"".join((no_window, *preflights, *unknown, frame(PING, 0, 0, bytes(8)) * 3000))


def _unread_files():
    """Fill the socket with the console's largest file, then add as many responses as possible."""
    wide = settings_frame({INITIAL_WINDOW_SIZE: 16 * _MIB}) + window_update(0, 16 * _MIB)
    host, asked = [(b"host", b"localhost")], [(b"access-control-request-headers", b"a" * 15_000)]
    files = (headers(one, b"/console/vendor.js", b"", host, b"GET", end=True) for one in _ids(7))
    preflights = (
        headers(one, b"/", more=asked, method=b"OPTIONS", end=True) for one in _ids(20, 15)
    )
    return b"".join((wide, *files, *preflights))


def _rapid_resets():
    return b"".join(headers(one, WATCH) + reset_stream(one, ErrorCode.CANCEL) for one in _ids(150))


def _logins(fields):
    """Fill every other limit, and then keep a login in progress."""
    logins = b"".join(headers(one, PUBLISH, more=fields) for one in _ids(60, 999))
    return _watches(8, CONNECT_STREAM, []) + _full_table(17, b"") + logins


def http1(path, content_type, fields, body, length=None):
    """Encode an HTTP/1.1 request, which may declare a greater ``length`` than its body has."""
    fields = [(b"content-length", b"%d" % (length or len(body))), *fields]
    lines = b"".join(b"%b: %b\r\n" % field for field in fields)
    return b"POST %b HTTP/1.1\r\nhost: a\r\ncontent-type: %b\r\n%b\r\n%b" % (
        path, content_type, lines, body,
    )  # fmt: skip


def _kafka(key, body):
    return struct.pack(">ihhih", 10 + len(body), key, 1, 1, 0) + body


def grpc_traffic():
    """Return the input of one connection to the gRPC port, by the name of the case."""
    http2 = {
        "huge messages": _huge_messages(),
        "gzip bombs": _gzip_bombs(),
        "many streams": _watches(20, GRPC, [(b"a-bin", b"," * 15_000)]),
        "many Connect streams": _watches(12, CONNECT_STREAM, _MANY_FIELDS),
        "endless headers": _endless_headers(),
        "unread responses": _unread_responses(),
        "unread files": _unread_files(),
        "rapid resets": _rapid_resets(),
        "login with many headers": _logins(_WRONG_TOKEN + _MANY_FIELDS),
        "login with a long password": _logins(_WIDE_PASSWORD),
    }
    export, gzipped = (b"/v1/logs", b"application/json"), [(b"connect-content-encoding", b"gzip")]
    return {name: GREETING + data for name, data in http2.items()} | {
        "HTTP/1.1 huge body": http1(*export, [], bytes(3 * _MIB), 60 * _MIB),
        "HTTP/1.1 gzip bomb": http1(WATCH, CONNECT_STREAM, gzipped, _bomb()),
        "HTTP/1.1 login": http1(*export, _WRONG_TOKEN + _MANY_FIELDS, bytes(_MIB), 60 * _MIB),
    }


def kafka_traffic():
    """Return the input of one connection to the Kafka port, by the name of the case."""
    handshake = _kafka(17, b"\0\5PLAIN")
    message = "\0a\0\U0001f511".encode().ljust(20 * 1024 - 14, b"x")
    login = _kafka(36, len(message).to_bytes(4) + message)
    return {"incomplete request": handshake + login[:-1], "login": handshake + login * 50}


def endless_client_hello():
    """Return TLS records with most of the largest first message that OpenSSL accepts."""
    hello = b"\1" + (131_000).to_bytes(3) + bytes(130_000)
    pieces = (hello[at : at + 16_384] for at in range(0, len(hello), 16_384))
    return b"".join(b"\x16\3\1" + len(piece).to_bytes(2) + piece for piece in pieces)
