"""A broker reports its log.retention.ms only when it knows whether its records are overdue."""

import pytest
from msgspec.structs import replace

from millstream_metadata.default_retention import (
    LOG_RETENTION_MS,
    NO_LIMIT,
    DefaultRetention,
    RetentionReport,
)
from millstream_metadata.delta import delta_between
from millstream_metadata.image import EMPTY_IMAGE
from millstream_metadata.topics.default_protection import is_retention_chosen
from millstream_server.cluster.node_retention import NodeRetention

SETTINGS = {LOG_RETENTION_MS: 9}
WEEK_MS = 7 * 86_400_000


def follow(node, stored):
    node.image_changed(delta_between(EMPTY_IMAGE, replace(EMPTY_IMAGE, retention=stored)))


def test_a_node_reports_nothing_before_its_first_image():
    node = NodeRetention(1, SETTINGS)
    node.note_inspection(has_overdue_records=False)
    assert node.due_report() is None


def test_overdue_records_suspend_the_default_until_it_is_confirmed():
    node = NodeRetention(1, SETTINGS)
    follow(node, DefaultRetention())
    assert node.due_report() is None
    node.note_inspection(has_overdue_records=True)
    assert node.due_report().has_overdue_records
    assert node.applied == {LOG_RETENTION_MS: NO_LIMIT}
    follow(node, DefaultRetention(reports={1: node.report}).confirmed(SETTINGS))
    assert node.applied == SETTINGS


def test_a_remembered_default_needs_no_inspection():
    node = NodeRetention(1, SETTINGS)
    follow(node, DefaultRetention(remembered=SETTINGS))
    assert not node.needs_inspection
    assert node.due_report() is not None


@pytest.mark.parametrize(
    ("chosen_ms", "reported_ms", "remembered_ms", "is_chosen"),
    [
        (None, WEEK_MS, WEEK_MS, False),
        (WEEK_MS, WEEK_MS, WEEK_MS, True),
        (None, 2 * WEEK_MS, 2 * WEEK_MS, True),
        (9, 9, WEEK_MS, False),
        (None, WEEK_MS, 2 * WEEK_MS, False),
    ],
    ids=["default", "set to the default", "set on a broker", "unconfirmed", "restored"],
)
def test_only_an_applied_choice_ends_the_default_protection_of_queues(
    chosen_ms, reported_ms, remembered_ms, is_chosen
):
    node = NodeRetention(1, {}, chosen_ms)
    reports = {2: RetentionReport({LOG_RETENTION_MS: reported_ms})}
    follow(node, DefaultRetention({LOG_RETENTION_MS: remembered_ms}, reports))
    assert is_retention_chosen({}, node.topic_configs) == is_chosen
    assert is_retention_chosen({}, node.confirmed_topic_configs()) == (is_chosen or chosen_ms == 9)
