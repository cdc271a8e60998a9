"""A node keeps the suspension of log.retention.ms that an earlier release has stored for it."""

from msgspec.structs import replace

from millstream_metadata.default_retention import (
    LOG_RETENTION_MS,
    NO_LIMIT,
    DefaultRetention,
    RetentionReport,
    report_of,
)
from millstream_metadata.delta import delta_between
from millstream_metadata.image import EMPTY_IMAGE
from millstream_server.cluster.node_retention import NodeRetention

SETTINGS = {LOG_RETENTION_MS: 9}
SUSPENDED = DefaultRetention(reports={1: RetentionReport({LOG_RETENTION_MS: 7}, True)})


def follow(node, stored):
    node.image_changed(delta_between(EMPTY_IMAGE, replace(EMPTY_IMAGE, retention=stored)))


def test_a_node_reports_nothing_before_it_has_seen_its_stored_report():
    assert NodeRetention(1, SETTINGS).due_report() is None


def test_stored_overdue_records_suspend_the_default_until_it_is_confirmed():
    node = NodeRetention(1, SETTINGS)
    follow(node, SUSPENDED)
    stored = SUSPENDED.with_report(1, report_of(node.due_report()))
    assert node.applied == stored.applied() == {LOG_RETENTION_MS: NO_LIMIT}
    follow(node, stored.confirmed(SETTINGS))
    assert node.applied == SETTINGS
    assert not node.due_report().has_overdue_records
