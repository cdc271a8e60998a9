"""A route is the path of a request without its ids."""

import json

import pytest

from millstream_server.logs.derived_fields.fields import field_for
from millstream_server.logs.derived_fields.routes import routes_in
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine

IDS = [
    "7",
    "4711",
    "1.1",
    "0.25",
    "-12.5",
    "order-17",
    "ORD_17",
    "17-red-shoes",
    "c17",
    "user123",
    "2026-01-31",
    "10.0.0.7",
    "3f9a2c1",
    "a1b2c3",
    "550e8400-e29b-41d4-a716-446655440000",
    "507f1f77bcf86cd799439011",
    "deadbeefdeadbeef",
    "01ARZ3NDEKTSV4RRFFQ69G5FAV",
    "cus_NffrFeUfNV2Hib",
    "kim@example.com",
    "kim%40example.co.uk",
    "sha256:3f9a2c1b",
]
WORDS = [
    "v2",
    "V10",
    "v1.2",
    "v1beta1",
    "oauth2",
    "oauth2callback",
    "s3",
    "ec2",
    "k8s",
    "i18n",
    "2fa",
    "base64",
    "sha256",
    "utf-8",
    "x86_64",
    "ipv6",
    "facade",
    "getS3Object",
    "robots.txt",
    "song.mp3",
    "app-settings.js",
    "@scope",
    "caf%C3%A9",
    ":id",
    "{id}",
    ".well-known",
    "größe",
]


def test_ids_become_wildcards():
    routes = routes_in("path", [f"/a/{text}/b/{text}" for text in IDS])
    assert dict(zip(IDS, routes, strict=True)) == dict.fromkeys(IDS, "/a/<*>/b/<*>")


def test_versions_and_names_with_digits_are_kept():
    paths = [f"/a/{word}/b/{word}" for word in WORDS]
    assert routes_in("path", paths) == paths


@pytest.mark.parametrize(
    ("line", "route"),
    [
        ('::1 - - [31/Jan/2026:12:00:00 +0000] "GET /orders/17?a=1 HTTP/1.1" 200 0', "/orders/<*>"),
        ("GET /orders/17 took 5 ms", "/orders/<*>"),
        ('Started POST "/orders/17.json" for ::1', "/orders/<*>.json"),
        ("failed (GET https://shop:8443/jobs/17:cancel).", "/jobs/<*>:cancel"),
        ("GET /x?path=/y", "/x"),
        ({"path": "/own", "message": "GET /x?path=/y"}, "/own"),
        ("GET /login?url=/home", "/login"),
        ({"req": {"url": "/static/main.3f9a2c1b.chunk.js"}}, "/static/main.<*>.chunk.js"),
        ({"uri": "/assets/index-BxK_a-Zq.css"}, "/assets/index-<*>.css"),
        ({"attributes": {"url.full": "https://kim:secret@shop?a=/1"}}, "/"),
        ({"path": "cart.py", "request": "PUT /cart;jsessionid=1 HTTP/2.0"}, "/cart"),
        ({"path": "/var/log/shop.log", "message": "GET /cart"}, "/cart"),
        ({"url": "postgres://db/17"}, None),
        ("cannot open /etc/17", None),
    ],
)
def test_the_route_comes_from_the_usual_fields_or_the_message(line, route):
    text = line if isinstance(line, str) else json.dumps(line)
    assert (
        field_for("@route", ()).read(ParsedLine("logs", None, text.encode(), ())).main_text == route
    )
