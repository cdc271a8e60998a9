"""The policies that a search mentions."""

import pytest
from msgspec.structs import replace

from millstream.v1.search_service_pb2 import SearchProgress
from millstream_metadata.catalog import ENDED_POLICIES_MAX, Catalog
from millstream_metadata.default_retention import DefaultRetention
from millstream_protocol.v1.metadata_command_pb2 import ChangeCatalog
from millstream_server.cluster.topic_scope import Scope
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.runtime.text.log_topics import LogTopics
from millstream_server.search.gather.removals import Removals
from millstream_server.search.language.parser import parse_query
from tests.fakes.metadata_images import add_topic, after, image_with

DAY_MS = 86_400_000
NOW_MS = 1_769_860_800_000  # 2026-01-31 12:00 UTC
TOPICS = after(
    image_with(1),
    add_topic(1, (1,), name="logs"),
    add_topic(2, (1,), name="orders"),
    add_topic(3, (1,), name="logs.state", configs={"cleanup.policy": "compact"}),
    add_topic(4, (1,), name="logs.debug", configs={"retention.ms": str(DAY_MS)}),
)


def ago(days):
    return NOW_MS - round(days * DAY_MS)


def policy(name="noise", topics=("@logs",), where="", **action):
    return {"name": name, "topics": topics, "where": where, **(action or {"drop": {}})}


def current(days_ago=10, **definition):
    return {"policy": policy(**definition), "updated_ms": ago(days_ago)}


def former(start_days, end_days, **definition):
    return {"policy": policy(**definition), "start_ms": ago(start_days), "end_ms": ago(end_days)}


def image_of(*policies, ended=()):
    change = ChangeCatalog(policies=policies, ended_policies=ended)
    return replace(TOPICS, catalog=Catalog().changed(change))


def removals_of(topic, query=""):
    return Removals(query, Scope([topic], LogTopics()), LogTopics(), NOW_MS)


def mentioned(image, query="", topic="logs", since=None, until=None):
    progress = SearchProgress(since_ms=since and ago(since), until_ms=until and ago(until))
    found = removals_of(topic, query).policies(image, progress)
    return {each.name: each.description for each in found}


def test_drops_and_samples_are_described_but_masks_are_not():
    image = image_of(
        current(1, name="health", where="path=/healthz"),
        current(2, name="chatty", sample={"kept_share": 0.1}),
        current(3, name="secrets", mask={"detectors": ["email"]}),
        ended=[former(3, 1, name="health", where="path=/ping")],
    )
    assert mentioned(image) == {
        "chatty": "The policy `chatty` has kept only 10% of all lines since 2026-01-29 12:00 UTC.",
        "health": "The policy `health` has dropped the lines with `path=/healthz` since 2026-01-30 "
        "12:00 UTC, and dropped the lines with `path=/ping` from 2026-01-28 12:00 UTC to "
        "2026-01-30 12:00 UTC.",
    }


@pytest.mark.parametrize(
    ("topic", "names"), [("logs", ["noise"]), ("orders", ["test"]), ("logs.state", [])]
)
def test_only_the_policies_that_apply_to_a_searched_topic_are_mentioned(topic, names):
    image = image_of(current(), current(name="test", topics=["ord*"]))
    assert list(mentioned(image, topic=topic)) == names


@pytest.mark.parametrize(
    ("since", "until", "is_mentioned"),
    [(None, None, True), (3.1, None, True), (2.9, None, False), (900, 800, True)],
)
def test_a_policy_concerns_its_period_and_the_earlier_times_of_imported_lines(
    since, until, is_mentioned
):
    image = image_of(ended=[former(5, 3)])
    assert bool(mentioned(image, since=since, until=until)) == is_mentioned


def test_a_former_policy_is_left_out_once_retention_has_deleted_its_period():
    image = image_of(ended=[former(30, 20), former(5, 3, name="recent")])
    assert list(mentioned(image)) == ["recent", "noise"]
    assert not mentioned(image, topic="logs.debug")
    week = DefaultRetention({"log.retention.ms": 7 * DAY_MS})
    assert list(mentioned(replace(image, retention=week))) == ["recent"]


@pytest.mark.parametrize(
    ("query", "is_mentioned"),
    [
        ("level>=error", False),
        ("timeout level=WARN", False),
        ("level>=info", True),
        ("level=error OR timeout", True),
        ("NOT level=error", True),
        ('extract=<"as <level>"> level=error', True),
    ],
)
def test_a_policy_for_other_levels_is_left_out(query, is_mentioned):
    image = image_of(current(where="service=cart level<=info"))
    assert bool(mentioned(image, query)) == is_mentioned


def test_a_policy_for_another_value_is_mentioned_because_a_line_can_match_both():
    line = ParsedLine("logs", None, b'{"tag":["cart","shop"]}', ())
    assert parse_query("tag=cart tag=shop").matches(line)
    assert mentioned(image_of(current(where="tag=cart")), "tag=shop")


def test_a_range_before_the_remembered_definitions_says_so():
    ended = [former(9, 5, topics=["orders"])] * ENDED_POLICIES_MAX
    assert not mentioned(image_of(ended=ended[1:]))
    assert not mentioned(image_of(ended=ended), since=4)
    assert mentioned(image_of(ended=ended), since=6) == {
        "": "Other policies may have removed lines until 2026-01-26 12:00 UTC: the cluster "
        "remembers only 200 former definitions."
    }


def test_a_description_stays_short():
    ended = [former(9, 5, where="word " * 1000)] * 50
    assert len(mentioned(image_of(ended=ended))["noise"]) < 1000


def test_a_followed_search_notices_new_policies_and_new_topics():
    removals = removals_of("ord*")

    def names(image):
        return [each.name for each in removals.policies(image, SearchProgress())]

    assert not names(image_of(current()))
    image = image_of(current(name="all", topics=["orders"]), current(topics=["orders.new"]))
    assert names(image) == ["all"]
    assert names(after(image, add_topic(5, (1,), name="orders.new"))) == ["all", "noise"]


def test_a_confirmation_does_not_divide_a_period_but_a_pause_does():
    assert mentioned(image_of(current(1), ended=[former(5, 4), former(3, 1)])) == {
        "noise": "The policy `noise` has dropped all lines since 2026-01-28 12:00 UTC, and dropped "
        "all lines from 2026-01-26 12:00 UTC to 2026-01-27 12:00 UTC."
    }
