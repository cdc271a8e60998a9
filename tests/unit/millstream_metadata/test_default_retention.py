"""The cluster remembers its default retention, and lowers it only after a confirmation."""

import pytest

from millstream_metadata.default_retention import (
    LOG_RETENTION_MS,
    NO_LIMIT,
    RetentionReport,
    report_record,
    setting_records,
)
from millstream_metadata.image_codec import decode_image, encode_image
from millstream_metadata.metadata_version import OLDEST_VERSION
from millstream_protocol.v1 import metadata_command_pb2 as pb
from tests.fakes import metadata_images as images


def cluster(*reports, version=OLDEST_VERSION, has_topics=True):
    """Return the image of brokers 1 and 2 after these reports."""
    image = images.image_with(1, 2)
    topics = [images.add_topic(1, (1,))] if has_topics else []
    return images.after(image, images.raise_version(image, version), *topics, *reports)


def report(node_id, value, overdue=False):
    reported = RetentionReport({LOG_RETENTION_MS: value}, overdue)
    return images.command(report_retention=report_record(node_id, reported))


def confirm(value, name=LOG_RETENTION_MS):
    settings = setting_records({name: value})
    return images.command(confirm_retention=pb.ConfirmRetention(settings=settings))


def applied(image):
    assert decode_image(encode_image(image)).retention == image.retention
    return image.retention.applied()[LOG_RETENTION_MS]


@pytest.mark.parametrize("higher", [90, NO_LIMIT])
def test_the_highest_value_applies_even_after_its_broker_has_forgotten_it(higher):
    image = cluster(report(1, 7), report(2, 7), report(2, higher))
    assert applied(image) == higher
    assert applied(images.after(image, report(2, 7))) == higher


def test_a_lower_value_can_be_confirmed_only_after_the_whole_rolling_restart():
    image = cluster(report(1, 90), report(2, 90), report(1, 7))
    assert image.retention.pending() == {}
    assert "is 90, not 7" in images.apply(image, confirm(7)).result.message
    image = images.after(image, report(2, 7))
    assert (applied(image), image.retention.pending()) == (90, {LOG_RETENTION_MS: 7})
    for wrong in (confirm(1), confirm(7, "log.roll.ms")):
        assert images.apply(image, wrong).result.reason == "INVALID_CONFIG"
    assert applied(images.after(image, confirm(7))) == 7


def test_an_unregistered_broker_no_longer_prevents_a_confirmation():
    image = cluster(report(1, 7), report(2, 90))
    removal = pb.UnregisterNode(node_id=2, node_epoch=image.nodes[2].epoch)
    image = images.after(image, images.fence(image, 2), images.command(unregister_node=removal))
    assert (applied(image), image.retention.pending()) == (90, {LOG_RETENTION_MS: 7})


def test_a_cluster_without_topics_needs_no_confirmation():
    reports = report(1, 90), report(2, 90), report(1, 7), report(2, 7)
    assert applied(cluster(*reports, has_topics=False)) == 7


def test_overdue_records_on_the_last_broker_to_report_suspend_the_default_everywhere():
    image = cluster(report(1, 7), report(2, 7, overdue=True))
    assert applied(image) == NO_LIMIT
    assert applied(images.after(image, report(2, 90))) == 90
    assert applied(images.after(image, confirm(7), report(2, 7, overdue=True))) == 7


def test_nothing_is_stored_below_the_metadata_version():
    image = cluster(version=5)
    for command in (report(1, 7), confirm(7)):
        assert images.apply(image, command).result.reason == "UNSUPPORTED"
