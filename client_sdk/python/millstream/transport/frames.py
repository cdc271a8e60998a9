"""HTTP/2 frames as bytes (RFC 9113, sections 4, 6 and 7)."""

import enum
import struct
from collections.abc import Iterator, Mapping

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
HEAD_BYTES = 9

# Kinds of frames.
DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS = 0, 1, 2, 3, 4
PUSH_PROMISE, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = 5, 6, 7, 8, 9

# Flags.
END_STREAM = 0x01
ACK = 0x01
END_HEADERS = 0x04
PADDED = 0x08
WITH_PRIORITY = 0x20

# Settings.
ENABLE_PUSH, MAX_CONCURRENT_STREAMS = 2, 3
INITIAL_WINDOW_SIZE, MAX_FRAME_SIZE, MAX_HEADER_LIST_SIZE = 4, 5, 6

WINDOW_MAX = (1 << 31) - 1
STREAM_ID_MAX = (1 << 31) - 1
# The initial values, which apply until a SETTINGS frame changes them.
FIRST_WINDOW = 65_535
FIRST_FRAME_MAX = 16_384

_head = struct.Struct(">HBBBI").pack
_setting = struct.Struct(">HI")
_number = struct.Struct(">I")
_goaway = struct.Struct(">II")


class ErrorCode(enum.IntEnum):
    """Why a stream or a connection ends."""

    NO_ERROR = 0
    PROTOCOL_ERROR = 1
    INTERNAL_ERROR = 2
    FLOW_CONTROL_ERROR = 3
    SETTINGS_TIMEOUT = 4
    STREAM_CLOSED = 5
    FRAME_SIZE_ERROR = 6
    REFUSED_STREAM = 7
    CANCEL = 8
    COMPRESSION_ERROR = 9
    CONNECT_ERROR = 10
    ENHANCE_YOUR_CALM = 11
    INADEQUATE_SECURITY = 12
    HTTP_1_1_REQUIRED = 13


class ConnectionFault(Exception):
    """The peer violated the protocol or a limit, so the connection must be closed."""

    def __init__(self, code: ErrorCode, message: str) -> None:
        super().__init__(message)
        self.code = code


class StreamFault(Exception):
    """The peer violated the protocol, so one stream must be reset."""

    def __init__(self, stream_id: int, code: ErrorCode, message: str) -> None:
        super().__init__(message)
        self.stream_id = stream_id
        self.code = code


def head(length: int, kind: int, flags: int, stream_id: int) -> bytes:
    """Encode the nine-byte header of a frame."""
    return _head(length >> 8, length & 0xFF, kind, flags, stream_id)


def frame(kind: int, flags: int, stream_id: int, payload: bytes = b"") -> bytes:
    """Encode a complete frame."""
    return head(len(payload), kind, flags, stream_id) + payload


def header_frames(stream_id: int, block: bytes, frame_max: int, *, end_stream: bool) -> bytes:
    """Encode a header block as a HEADERS frame, followed by CONTINUATION frames if it does not
    fit."""
    flags = END_STREAM if end_stream else 0
    if len(block) <= frame_max:
        return frame(HEADERS, flags | END_HEADERS, stream_id, block)
    pieces = [block[at : at + frame_max] for at in range(0, len(block), frame_max)]
    frames = [frame(HEADERS, flags, stream_id, pieces[0])]
    frames += [frame(CONTINUATION, 0, stream_id, piece) for piece in pieces[1:-1]]
    frames.append(frame(CONTINUATION, END_HEADERS, stream_id, pieces[-1]))
    return b"".join(frames)


def settings_frame(values: Mapping[int, int]) -> bytes:
    """Encode a SETTINGS frame."""
    return frame(SETTINGS, 0, 0, b"".join(_setting.pack(*item) for item in values.items()))


def window_update(stream_id: int, size: int) -> bytes:
    """Encode a WINDOW_UPDATE frame that lets the peer send ``size`` more bytes. Stream 0 is the
    connection."""
    return frame(WINDOW_UPDATE, 0, stream_id, _number.pack(size))


def reset_stream(stream_id: int, code: ErrorCode) -> bytes:
    """Encode a RST_STREAM frame, which closes a stream immediately."""
    return frame(RST_STREAM, 0, stream_id, _number.pack(code))


def goaway(last_stream_id: int, code: ErrorCode, message: str = "") -> bytes:
    """Encode a GOAWAY frame, which announces that streams after ``last_stream_id`` will not be
    processed."""
    return frame(GOAWAY, 0, 0, _goaway.pack(last_stream_id, code) + message.encode())


def read_settings(payload: bytes) -> Iterator[tuple[int, int]]:
    """Validate a SETTINGS payload and yield its (setting, value) pairs. Raises ConnectionFault."""
    if len(payload) % 6:
        raise ConnectionFault(
            ErrorCode.FRAME_SIZE_ERROR, "SETTINGS: the length is not a multiple of 6"
        )
    for key, value in _setting.iter_unpack(payload):
        if key == ENABLE_PUSH and value > 1:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "SETTINGS_ENABLE_PUSH is not 0 or 1")
        if key == INITIAL_WINDOW_SIZE and value > WINDOW_MAX:
            raise ConnectionFault(
                ErrorCode.FLOW_CONTROL_ERROR, "SETTINGS_INITIAL_WINDOW_SIZE is above 2^31-1"
            )
        if key == MAX_FRAME_SIZE and not FIRST_FRAME_MAX <= value < 1 << 24:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "SETTINGS_MAX_FRAME_SIZE out of range")
        yield key, value


def read_number(payload: bytes, name: str) -> int:
    """Decode the 32-bit payload of a RST_STREAM or WINDOW_UPDATE frame. Raises ConnectionFault."""
    if len(payload) != 4:
        raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, f"{name}: the length is not 4")
    return int.from_bytes(payload, "big")


def read_goaway(payload: bytes) -> tuple[int, int, str]:
    """Decode a GOAWAY payload into (last stream id, error code, message). Raises
    ConnectionFault."""
    if len(payload) < 8:
        raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "GOAWAY: shorter than 8 bytes")
    last, code = _goaway.unpack_from(payload)
    return last & STREAM_ID_MAX, code, payload[8:].decode("utf-8", "replace")


def padding_fault() -> ConnectionFault:
    """Create the error for a frame whose padding does not fit into the frame."""
    return ConnectionFault(ErrorCode.PROTOCOL_ERROR, "the padding is longer than the frame")


def without_padding(flags: int, payload: bytes) -> bytes:
    """The payload of a HEADERS frame without its padding. Raises ConnectionFault."""
    if not flags & PADDED:
        return payload
    if not payload or payload[0] >= len(payload):
        raise padding_fault()
    return payload[1 : len(payload) - payload[0]]
