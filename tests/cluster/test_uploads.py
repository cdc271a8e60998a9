"""Text and JSON lines that are posted to /v1/lines."""

import gzip
import json
import random
import subprocess
from datetime import UTC, datetime, timedelta

import pytest

from millstream import Admin, NewTopic, search
from millstream.record import compression
from millstream.testing import Cluster
from millstream_server.logs.ingestion.line_service import BODY_BYTES_MAX
from millstream_server.logs.ingestion.text.upload import LINES_MAX, TEXT_BYTES_MAX
from tests.cluster.uploads import post
from tests.programs import installed

TEXT = b'{"level": "error"}\r\nplain\n'
MIB = b"x" * 2**20


@pytest.fixture(scope="module")
def address():
    limits = {"message.timestamp.before.max.ms": "3600000", "max.message.bytes": "2000"}
    with Cluster() as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("empty", 1), NewTopic("strict", 1, configs=limits)])
        yield cluster.bootstrap_servers


def hits(address, query="", topic="@logs"):
    return sorted(search(topic, query, bootstrap_servers=address), key=lambda hit: hit.offset)


@pytest.mark.parametrize("version", ["--http1.1", "--http2-prior-knowledge"])
def test_curl_needs_no_headers_for_a_large_file(address, version):
    lines = [b"%d %s" % (number, b"." * 500) for number in range(3_000)]
    url = f"http://{address}/v1/lines?service=curl{version}"
    command = [
        installed("curl", "curl"),
        "-sS",
        "--noproxy",
        "*",
        version,
        "--data-binary",
        "@-",
        url,
    ]
    output = subprocess.check_output(command, input=b"\n".join(lines))
    assert json.loads(output) == {"stored": 3_000, "rejected": 0}
    assert [hit.value for hit in hits(address, f"service=curl{version} host=127.0.0.1")] == lines


@pytest.mark.parametrize(
    ("name", "body", "encoding"),
    [
        ("chunked", [TEXT[:5], TEXT[5:]], ""),
        ("gzip", gzip.compress(TEXT, mtime=0), ""),
        ("declared-gzip", gzip.compress(TEXT, mtime=0), "gzip"),
        ("zstd", compression.compress(compression.ZSTD, TEXT), ""),
        ("declared-zstd", compression.compress(compression.ZSTD, TEXT), "zstd"),
        ("utf-16", TEXT.decode().encode("utf-16"), ""),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_every_form_of_a_body_gives_the_same_lines(address, name, body, encoding):
    assert post(address, f"host={name}", body, {"content-encoding": encoding})[0] == 200
    assert [hit.value for hit in hits(address, f"host={name}")] == TEXT.splitlines()


def test_interleaved_lines_of_a_container_keep_their_order_and_their_streams(address):
    now = f"{datetime.now(UTC):%FT%T}Z"
    streams = ["stdout", "stderr"] * 50
    body = "".join(f"{now} {stream} F paid {number}\n" for number, stream in enumerate(streams))
    assert post(address, "host=pod", body.encode())[0] == 200
    lines = [b"paid %d" % number for number in range(100)]
    assert [hit.value for hit in hits(address, "host=pod")] == lines
    assert [hit.value for hit in hits(address, "host=pod stream=stderr")] == lines[1::2]


def test_an_entry_has_its_own_time_and_its_stack_trace(address):
    moment = datetime.now(UTC).replace(microsecond=250_000)
    entry = (
        f"{moment:%Y-%m-%d %H:%M:%S},250 ERROR failed\nTraceback (most recent call last):\n"
        '  File "a.py", line 1, in <module>\nValueError: no'
    ).encode()
    post(address, "topic=logs.app&timezone=+02:00", entry)
    [hit] = hits(address, "level=error", "logs.app")
    assert (hit.value, hit.timestamp_ms) == (
        entry,
        (moment - timedelta(hours=2)).timestamp() * 1000,
    )


def test_the_response_counts_rejected_and_split_entries(address):
    body = f"2020-01-01T00:00:00Z INFO old\n{datetime.now(UTC).isoformat()} INFO {'x ' * 1_500}"
    status, result = post(address, "topic=strict", body.encode())
    assert "message.timestamp.before.max.ms" in result.pop("firstError")
    assert (status, result) == (200, {"stored": 2, "rejected": 1, "splits": 1})


REJECTED = {
    "a form of another origin": ("", lambda: TEXT, {"origin": "https://a.example"}, 403, "origin"),
    "a sandboxed form": ("", lambda: TEXT, {"origin": "null"}, 403, "origin"),
    "multipart": ("", lambda: TEXT, {"content-type": "multipart/form-data"}, 415, "--data-binary"),
    "brotli": ("", lambda: TEXT, {"content-encoding": "br"}, 415, "gzip or zstd"),
    "false encoding": ("", lambda: TEXT, {"content-encoding": "gzip"}, 400, "not compressed"),
    "truncated": ("", lambda: gzip.compress(TEXT * 9_000)[:-4], {}, 400, "incomplete"),
    "binary": ("", lambda: random.Random(1).randbytes(999), {}, 400, "not text"),
    "unknown parameter": ("&servce=a", lambda: TEXT, {}, 400, "service"),
    "unknown zone": ("&timezone=Mars", lambda: TEXT, {}, 400, "Europe/Berlin"),
    "long parameter": ("&host=" + "a" * 256, lambda: TEXT, {}, 400, "255"),
    "large": ("", lambda: b"x" * (BODY_BYTES_MAX + 1), {}, 413, "millstream ship"),
    "large in chunks": ("", lambda: [b"x" * BODY_BYTES_MAX, MIB], {}, 413, "millstream ship"),
    "expanding": (
        "",
        lambda: gzip.compress(MIB) * (TEXT_BYTES_MAX // len(MIB) + 1),
        {},
        413,
        "ship",
    ),
    "many lines": ("", lambda: b"x\n" * (LINES_MAX + 1), {}, 413, "millstream ship"),
}


@pytest.mark.parametrize("case", REJECTED)
def test_a_rejected_upload_stores_nothing_and_says_why(address, case):
    query, body, headers, expected, hint = REJECTED[case]
    status, error = post(address, f"topic=empty{query}", body(), headers)
    assert (status, hint in error["message"]) == (expected, True), error
    assert not hits(address, topic="empty")
