"""A broker reports its log.retention.ms only when it knows whether its records are overdue."""

from msgspec.structs import replace

from millstream_metadata.default_retention import LOG_RETENTION_MS, NO_LIMIT, DefaultRetention
from millstream_metadata.delta import delta_between
from millstream_metadata.image import EMPTY_IMAGE
from millstream_server.cluster.node_retention import NodeRetention

SETTINGS = {LOG_RETENTION_MS: 9}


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
