"""``ship`` follows the parsers of its topic, and keeps a copy."""

import json
import shutil
from contextlib import closing, nullcontext
from datetime import UTC
from pathlib import Path
from types import SimpleNamespace

import pytest

from millstream import Parser, UnavailableError
from millstream._admin.parsers.messages import parser_message
from millstream_server.logs.parsers.definitions.definition import rule_of
from millstream_server.logs.parsers.topic_parsers import encode_rule
from millstream_server.shipper.delivery import parser_feed
from millstream_server.shipper.delivery.options import ShipOptions
from tests.waiting import LIMIT_S, wait_until

_BILLING = Parser(
    "billing", pattern="<level>|<message>", where="service=billing", levels={"E": "error"}
)
BILLING = encode_rule(rule_of(parser_message(_BILLING))).decode()
OUTAGE = UnavailableError("down")


class Shipper:
    """An invocation whose cluster returns or raises ``response``."""

    bootstrap_servers = "127.0.0.1:9092"
    dry_run = False

    def __init__(self, folder):
        self.folder, self.response, self.warnings = folder, [], []

    def admin(self):
        return nullcontext(self)

    def list_parsers(self, topic):
        if isinstance(response := self.response, Exception):
            raise response
        return [SimpleNamespace(name=json.loads(rule)["name"], rule=rule) for rule in response]

    def start(self, response, topic="logs"):
        self.response = response
        options = ShipOptions(topic, None, "web-1", UTC, self.folder)
        feed = parser_feed.ParserFeed(self, options, self.warnings.append)
        assert feed.wait(LIMIT_S)
        return closing(feed)

    def names(self, response, topic="logs"):
        with self.start(response, topic) as feed:
            return [rule.name for rule in feed.current().rules]


@pytest.fixture
def shipper(tmp_path):
    return Shipper(tmp_path / "state")


def test_a_start_during_an_outage_uses_the_last_parsers_of_its_topic(shipper):
    assert shipper.names([BILLING]) == shipper.names(OUTAGE) == ["billing"]
    assert shipper.names(OUTAGE, "logs.other") == []
    assert shipper.names([]) == shipper.names(OUTAGE) == []
    assert not shipper.warnings


def test_created_and_deleted_parsers_arrive_after_an_outage(shipper, monkeypatch):
    monkeypatch.setattr(parser_feed, "_REFRESH_S", 0.01)
    with shipper.start(OUTAGE) as feed:
        feed.wait_once(0)
        shipper.response = [BILLING]
        wait_until(feed.current, "the parser")
        shipper.response = []
        wait_until(lambda: not feed.current(), "its deletion")
    [warning] = shipper.warnings
    assert "responded late, so ship read the lines before 20" in warning
    assert "may have other times" in warning


def test_the_parsers_arrive_before_the_next_refresh_when_an_outage_ends(shipper, monkeypatch):
    monkeypatch.setattr(parser_feed, "_REFRESH_S", 10 * LIMIT_S)
    with shipper.start(OUTAGE) as feed:
        shipper.response = [BILLING]
        wait_until(feed.current, "the parser")


def test_the_rule_of_the_cluster_is_used_and_stored_as_it_is(shipper):
    rule = {"name": "own", "expression": "(?P<other>.)", "groups": [["other", "level"]]}
    for response in ([json.dumps(rule)], OUTAGE):
        with shipper.start(response) as feed:
            assert json.loads(encode_rule(*feed.current().rules)) == rule


@pytest.mark.parametrize("change", [{"new_attribute": 1}, {"levels": [["e", "new level"]]}])
def test_a_parser_of_a_later_release_is_reported_and_skipped(shipper, change):
    later = json.dumps(json.loads(BILLING) | change | {"name": "later"})
    assert shipper.names([later, BILLING]) == ["billing"]
    assert "ignores the parser later" in shipper.warnings[0]


@pytest.mark.parametrize("content", ["{", '{"version": 2, "rules": []}'])
def test_an_unreadable_copy_is_reported_and_replaced(shipper, content):
    shipper.names([BILLING])
    next(shipper.folder.glob("parsers/*")).write_text(content)
    assert shipper.names([]) == shipper.names(OUTAGE) == []
    assert len(shipper.warnings) == 1


def test_a_copy_in_format_1_is_read(shipper):
    shutil.copytree(Path(__file__).with_name("parsers_v1"), shipper.folder)
    with shipper.start(OUTAGE) as feed:
        parsers = feed.current()
    assert parsers.selecting({"service": ["shop"]}) == []
    assert parsers.compiled[0].fields_in("E|no tea") == {"level": "E", "message": "no tea"}
