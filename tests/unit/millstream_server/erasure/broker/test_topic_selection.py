"""An erasure selects every topic that may have the text, or says which ones it skips."""

import pytest

from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.backup_metadata_pb2 import RestoreSource, TopicCopy
from millstream_server.erasure.planning.selection import TargetTopic, select_targets
from millstream_server.runtime.rpc.callers import ANONYMOUS, Caller
from millstream_server.runtime.text.log_topics import LogTopics
from tests.fakes.erasure_images import IMAGE, LOGS, OTHER, with_erasures

CANDIDATES = [
    TargetTopic("logs", LOGS, [0]),
    TargetTopic("other", OTHER, [0]),
    TargetTopic("logs.deleted", b"deleted", [0], is_deleted=True),
    TargetTopic("logs.table", b"table", [0], is_compacted=True),
]


def select(*entries, image=IMAGE):
    access = Caller(ANONYMOUS, "", 1).access
    targets, warnings = select_targets(entries, CANDIDATES, image, LogTopics(()), access)
    return [target.name for target in targets], " ".join(warnings)


def test_a_pattern_includes_deleted_topics_and_warns_about_compacted_ones():
    names, warnings = select("logs*")
    assert names == ["logs", "logs.deleted"]
    assert "compacted topic logs.table" in warnings


@pytest.mark.parametrize(
    ("entry", "reason"),
    [("logs.table", "tombstone"), ("absent*", "no topic matches"), ("__alert_state", "internal")],
)
def test_one_unusable_entry_rejects_the_whole_erasure(entry, reason):
    with pytest.raises(ServiceError, match=reason):
        select("logs", entry)


def test_a_topic_that_is_being_restored_is_rejected():
    image = with_erasures(sources={(OTHER, 0): RestoreSource(topic_id=OTHER, source_topic_id=LOGS)})
    with pytest.raises(ServiceError, match="being restored"):
        select("logs", image=image)


def test_a_restored_copy_that_is_not_selected_is_named():
    image = with_erasures(copies=(TopicCopy(topic_id=OTHER, source_topic_id=LOGS),))
    assert "topic `other` is not selected" in select("logs", image=image)[1]
    assert select("logs", "other", image=image) == (["logs", "other"], "")
