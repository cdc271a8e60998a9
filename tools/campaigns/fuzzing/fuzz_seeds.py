"""The seed corpus of ``make campaign NAME=fuzz``: valid inputs for each check."""

import gzip

from hpack import Encoder

from millstream.record import CODEC_NUMBERS, build_batch, compress, encode_records
from millstream.record.batch import frame as frame_batch
from millstream.transport.frames import (
    DATA,
    END_STREAM,
    INITIAL_WINDOW_SIZE,
    MAX_FRAME_SIZE,
    PADDED,
    PING,
    PREFACE,
    ErrorCode,
    frame,
    goaway,
    header_frames,
    reset_stream,
    settings_frame,
    window_update,
)
from millstream.transport.messages import prefix
from tools.campaigns.fuzzing import (
    fuzzed_jwt,
    fuzzed_kafka,
    fuzzed_logins,
    fuzzed_logql,
    fuzzed_logs,
    fuzzed_masking,
    fuzzed_ports,
    fuzzed_sealing,
)

_Fields = list[tuple[str, str]]
_SETTINGS = settings_frame({INITIAL_WINDOW_SIZE: 100, MAX_FRAME_SIZE: 20_000})
# Some blocks continue in a second frame.
_BLOCK_BYTES_MAX = 100
_REQUEST: _Fields = [
    (":method", "POST"),
    (":scheme", "http"),
    (":authority", "localhost"),
    ("te", "trailers"),
    ("content-type", "application/grpc"),
    ("grpc-encoding", "gzip"),
    ("grpc-timeout", "20S"),
    ("data-bin", "AAEC,AwQ"),
]
_ANSWER: _Fields = [(":status", "200"), ("content-type", "application/grpc"), ("some", "text")]
_STATUS: _Fields = [("grpc-status", "5"), ("grpc-message", "%C2%A1no!"), ("data-bin", "AAEC")]


def _message(stream_id: int, data: bytes) -> bytes:
    return frame(DATA, 0, stream_id, prefix(len(data)) + data)


def _from_client() -> bytes:
    encoder = Encoder()

    def begin(stream_id: int, method: str) -> bytes:
        block = encoder.encode([(":path", f"/test.Service/{method}"), *_REQUEST])
        return header_frames(stream_id, block, _BLOCK_BYTES_MAX, end_stream=False)

    packed = gzip.compress(bytes(3_000))
    return b"".join(
        (
            PREFACE + _SETTINGS,
            begin(1, "Now") + _message(1, b"one") + _message(1, bytes(200)),
            begin(3, "Late") + _message(3, bytes(500)),
            frame(DATA, END_STREAM, 3, b"\1" + len(packed).to_bytes(4, "big") + packed),
            window_update(1, 1_000) + window_update(0, 1_000),
            frame(DATA, END_STREAM | PADDED, 1, b"\3" + prefix(1) + b"x" + bytes(3)),
            begin(5, "Now") + reset_stream(5, ErrorCode.CANCEL),
            frame(PING, 0, 0, bytes(8)),
        )
    )


def _from_server() -> bytes:
    encoder = Encoder()

    def headers(stream_id: int, fields: _Fields, *, end: bool = False) -> bytes:
        return header_frames(stream_id, encoder.encode(fields), _BLOCK_BYTES_MAX, end_stream=end)

    return b"".join(
        (
            _SETTINGS,
            headers(1, _ANSWER) + _message(1, b"one"),
            headers(3, _ANSWER) + _message(3, b"one") + _message(3, bytes(1_500)),
            headers(1, [("grpc-status", "0")], end=True),
            headers(3, _STATUS, end=True),
            window_update(5, 100_000) + window_update(0, 100_000),
            goaway(5, ErrorCode.NO_ERROR, "bye"),
            headers(5, [(":status", "503")], end=True),
        )
    )


def _batches() -> bytes:
    values, headers = [b"one", None, b"three"], [[("name", b"value")], [], [("null", None)]]
    payload = encode_records(values, [None, b"key", b""], [0, 1, 2], headers)
    return b"".join(
        frame_batch(
            build_batch(
                compress(codec, payload),
                record_count=len(values),
                base_timestamp_ms=1,
                max_timestamp_ms=3,
                attributes=codec,
            )
        )
        for codec in CODEC_NUMBERS.values()
    )


SEEDS = {
    "server": _from_client(),
    "client": _from_server(),
    "fields": Encoder().encode(_REQUEST + _ANSWER + _STATUS),
    "batches": _batches(),
    "query": (
        'level>=warn (a.b=x* OR NOT n<5.0 OR "é/b") message~^ti.e tags!=c e=*\n'
        '{"level": "ERROR", "a": {"b": "xy"}, "n": 1, "message": "t\\u0069me", "e": ["\\u00e9"]}'
    ).encode(),
    "logql": fuzzed_logql.SEED,
    "jwt": fuzzed_jwt.SEED,
    "kafka_requests": fuzzed_kafka.good_requests(),
    "kafka_records": fuzzed_kafka.good_records(),
    "logins": fuzzed_logins.SEED,
    "http2_unauthenticated": fuzzed_ports.good_http2(),
    "http1_unauthenticated": fuzzed_ports.good_http1(),
    "encodings": fuzzed_ports.good_encodings(),
    "admin_port": b"GET /metrics?a HTTP/1.1\r\nHost: a\r\nAccept-Encoding: br, gzip;q=0.5\r\n\r\n",
    "syslog": fuzzed_logs.SYSLOG_SEED,
    "upload": fuzzed_logs.UPLOAD_SEED,
    "loki_push": fuzzed_logs.PUSH_SEEDS[0],
    "entries": fuzzed_logs.ENTRIES_SEED,
    "formats": fuzzed_logs.FORMAT_SEEDS[0],
    "masking": fuzzed_masking.SEEDS[0],
    "sealed_records": fuzzed_sealing.RECORDS_SEED,
    "sealed_payload": fuzzed_sealing.PAYLOAD_SEED,
}
# Regular expressions give the fuzzer no coverage, so it cannot find the log formats by itself.
FURTHER_SEEDS = dict.fromkeys(("entries", "formats", "sealed_records"), fuzzed_logs.FORMAT_SEEDS)
FURTHER_SEEDS["loki_push"] = fuzzed_logs.PUSH_SEEDS[1:]
FURTHER_SEEDS["masking"] = fuzzed_masking.SEEDS[1:]
FURTHER_SEEDS["sealed_payload"] = [fuzzed_sealing.KAFKA_PAYLOAD_SEED]
