"""Stored queries keep their meaning when ``=`` begins to respect letter case in events."""

import pytest

from millstream_metadata import exact_case
from millstream_metadata.image_codec import decode_image, encode_image
from millstream_metadata.metadata_version import EXACT_CASE_VERSION, OLDEST_VERSION
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import metadata_command_pb2 as pb
from millstream_server.alerts.decisions.rule import rule_of
from millstream_server.policies.definitions import current_rules
from millstream_server.runtime.text.log_topics import LogTopics
from tests.fakes import metadata_images as images

QUERY = "NOT code=aB3x"
MIGRATED = "case=<any> NOT code=aB3x"


def items_with(query):
    policy = {"topics": ["t"], "where": query}
    flags = {"uses_own_values": True, "reads_schemas": True}
    return pb.ChangeCatalog(
        revision=1,
        policies=[
            {"policy": {"name": "drop", "drop": {}, **policy}, **flags},
            {"policy": {"name": "sample", "sample": {"kept_share": 0.5}, **policy}, **flags},
            {"policy": {"name": "mask", "mask": {"fields": ["a"]}, **policy, "where": QUERY}},
        ],
        ended_policies=[{"policy": {"name": "former", "where": QUERY}}],
        rules=[{"rule": {"name": "r", "kind": 1, "query": query}}],
        searches=[{"name": "s", "query": query}, {"name": "errors", "query": "level>=error"}],
        dashboards=[{"name": "d", "filter": query, "panels": [{"query": query}], "revision": 1}],
    )


def held_image():
    image = images.image_with(1)
    image = images.after(image, images.raise_version(image, OLDEST_VERSION))
    return images.after(image, images.command(change_catalog=items_with(QUERY)))


def raised(image):
    return images.after(image, images.raise_version(image, EXACT_CASE_VERSION))


def test_the_command_that_raises_the_version_rewrites_every_affected_query():
    before = held_image()
    image = raised(before)
    expected = items_with(MIGRATED)
    expected.revision = expected.dashboards[0].revision = 2
    for item in ("policies", "drop"), ("policies", "sample"), ("rules", "r"), ("searches", "s"):
        expected.item_revisions.add(collection=item[0], name=item[1], revision=2)
    assert image.catalog == type(image.catalog)().changed(expected)
    assert before.catalog == held_image().catalog
    assert decode_image(encode_image(image)).catalog == image.catalog


def test_a_rule_keeps_its_alerts_through_the_rewrite():
    before, after = (each.catalog.rules["r"] for each in (held_image(), raised(held_image())))
    assert rule_of(before).subject == rule_of(after).subject


def test_leaders_apply_the_same_conditions_before_and_after_the_version_rises():
    for image in held_image(), raised(held_image()):
        image = images.after(image, images.add_topic(1, (1,), name="t"))
        rules = current_rules(image, image.topic("t"), LogTopics()).rules
        assert [rule.where for rule in rules] == [MIGRATED, QUERY, MIGRATED]


@pytest.mark.parametrize("query", [MIGRATED, f"a ({MIGRATED})"])
def test_the_prefix_cannot_be_stored_while_release_0_7_0_may_read_it(query):
    exact_case.check_version(items_with(QUERY), OLDEST_VERSION)
    exact_case.check_version(items_with(query), EXACT_CASE_VERSION)
    with pytest.raises(ServiceError, match="need metadata version 18"):
        exact_case.check_version(items_with(query), OLDEST_VERSION)
