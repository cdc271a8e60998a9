"""An access line in JSON has the level and the fields of an access line in text."""

import json

import pytest

from millstream_server.logs.fields.own_values.line_field import LineField
from tests.fakes.odd_lines import Records, check_extraction

NAMES = ("level", "method", "path")
FAILED = {"request": "GET /cart?id=7 HTTP/1.1", "status": 502}
TRAEFIK = {"DownstreamStatus": 502, "RequestMethod": "GET", "RequestPath": "/a", "level": "info"}
KLOG_ERROR = "E0131 12:00:00.000000 1 cart.go:7] no stock"
CASES = [
    (FAILED, ("ERROR", "GET", "/cart")),
    (FAILED | {"status": "200"}, ("INFO", "GET", "/cart")),
    (FAILED | {"request": "GET https://shop/cart HTTP/2.0"}, ("ERROR", "GET", "/cart")),
    (FAILED | {"path": "/index.php"}, ("ERROR", "GET", "/index.php")),
    (FAILED | {"message": "Internal Server Error"}, ("ERROR", "GET", "/cart")),
    ({"remote_addr": "::1", "request": "\x16\x03", "status": 400}, ("WARNING", None, None)),
    (FAILED | {"request": {"method": "PUT", "uri": "/a?b"}}, ("ERROR", "PUT", "/a")),  # Caddy
    (TRAEFIK, ("ERROR", "GET", "/a")),
    (TRAEFIK | {"DownstreamStatus": 404, "msg": ""}, ("WARNING", "GET", "/a")),
    (TRAEFIK | {"DownstreamStatus": 200}, ("INFO", "GET", "/a")),
    # A stated level comes first.
    (TRAEFIK | {"level": "debug"}, ("DEBUG", "GET", "/a")),
    (FAILED | {"level": "info"}, ("INFO", "GET", "/cart")),
    (FAILED | {"severity": "info"}, ("INFO", "GET", "/cart")),
    (FAILED | {"level": 30}, ("INFO", "GET", "/cart")),
    (FAILED | {"level": "AUDIT"}, ("AUDIT", "GET", "/cart")),
    (FAILED | {"log": {"level": "debug"}}, ("DEBUG", "GET", "/cart")),
    (FAILED | {"status": 200, "message": "ERROR no stock"}, ("ERROR", "GET", "/cart")),
    (FAILED | {"status": 200, "message": "late level=warn"}, ("WARNING", "GET", "/cart")),
    (FAILED | {"status": 200, "message": KLOG_ERROR}, ("ERROR", "GET", "/cart")),
    # These are an application's own lines.
    ({"status": 502, "order": 7}, (None, None, None)),
    ({"status": 502, "request": "a1b2"}, (None, None, None)),
    ({"status": 502, "request": {"id": 7}}, (None, None, None)),
    (FAILED | {"status": "failed"}, (None, None, None)),
    (FAILED | {"status": [502]}, (None, None, None)),
]


@pytest.mark.parametrize(("members", "expected"), CASES)
def test_an_object_with_a_status_is_an_access_line_only_with_a_request_or_marker(members, expected):
    line = Records([json.dumps(members).encode()]).line(0)
    assert tuple(LineField(name).read(line).main_text for name in NAMES) == expected
    assert line.json.fields == members


def test_access_lines_among_other_objects_have_the_same_fields_in_bulk():
    check_extraction(NAMES, Records([json.dumps(members).encode() for members, _ in CASES]))


@pytest.mark.parametrize(
    ("members", "header", "expected"),
    [
        (FAILED | {"status": 200}, ("level", b"error"), "ERROR"),
        (FAILED | {"status": 404}, ("severity", b"fatal"), "CRITICAL"),
        (FAILED, ("level", b"info"), "ERROR"),
        (TRAEFIK, ("level", b"info"), "ERROR"),
        (FAILED | {"status": 200, "msg": 'so {"level":"warn"}'}, ("app", b"shop"), "WARNING"),
        # A level that the line states precedes any header.
        (FAILED | {"status": 200, "level": "info"}, ("level", b"error"), "INFO"),
        (FAILED | {"status": 200, "severity_number": 9}, ("level", b"error"), "INFO"),
    ],
)
def test_the_level_of_a_status_yields_to_a_more_severe_one(members, header, expected):
    records = Records([json.dumps(members).encode()] * 2, [[header], []])
    assert LineField("level").read(records.line(0)).main_text == expected
    check_extraction(NAMES, records)
