"""Stores parsers and sealed lines in their formats, and finds the lines by their fields."""

from millstream import Admin, NewTopic, Parser, Producer, search
from tests.sealing import wait_until_sealed

_TOPIC = "logs.parsed"
# Together they use every attribute of a compiled rule.
_PARSERS = [
    Parser(
        "billing",
        topics=_TOPIC,
        where="service=bill* host!=test OR service=pay",
        pattern="<time>|<level>|<order>|<message>",
        time_layout="%d.%m.%Y %H:%M",
        time_zone="Europe/Paris",
        levels={"KO": "error"},
    ),
    Parser("edge", topics=f"{_TOPIC}*", nginx='$status "$request" $request_time'),
]
_LINES = ["31.01.2025 13:00|KO|A-1|declined", '502 "GET /pay HTTP/1.1" 0.250', "starting"]


def store_parsers(address):
    with Admin(bootstrap_servers=address) as admin:
        admin.create_topics([NewTopic(_TOPIC, 1, configs={"retention.ms": "-1"})])
        admin.apply_parsers(_PARSERS)
    with Producer(bootstrap_servers=address) as producer:
        for line in _LINES:
            producer.send(_TOPIC, line.encode(), headers=[("service", b"billing")])
    wait_until_sealed(address, _TOPIC)


def check_parsers(address):
    with Admin(bootstrap_servers=address) as admin:
        assert [info.parser for info in admin.list_parsers()] == _PARSERS
    for query, offsets in (("order=A-1", [0]), ("request_time>0.2", [1]), ("level=error", [0, 1])):
        assert [hit.offset for hit in search(_TOPIC, query, bootstrap_servers=address)] == offsets
