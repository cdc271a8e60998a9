"""The evidence that a backup is, or is not, an earlier state of a cluster."""

import pytest
from msgspec.structs import replace

from millstream.record import parse_header
from millstream_server.backup import divergence
from millstream_server.backup.divergence import LogAgreement
from millstream_server.backup.separate.foreign_metadata import foreign_topics
from millstream_server.backup.source import CapturedLogState
from millstream_server.storage.batches.compacted_batches import without_producer
from millstream_server.storage.model.epochs import EpochStart
from tests.fakes.backup_points import LED, backup_to, cut_of, object_name, point_of, topic_id
from tests.fakes.sealed_files import Batches

PLAIN = parse_header(Batches().add([b"line"])[0])._replace(append_timestamp_ms=5_000)
MERGED = without_producer(PLAIN, 0)
EMPTY = MERGED._replace(record_count=0)


def test_only_older_points_may_be_published_beside_the_recorded_one():
    older, recorded, newer = map(object_name, (4, 5, 6))
    rival = object_name(5, token="b")
    assert divergence.unrecorded_names([older, recorded, rival, newer], recorded, 5) == [
        rival,
        newer,
    ]
    assert divergence.unrecorded_names([older], "", 0) == [older]
    assert divergence.rival_names([older, recorded, rival]) == [recorded]
    assert divergence.rival_names([recorded, rival, newer]) == divergence.rival_names([]) == []


@pytest.mark.parametrize(
    ("start_offset", "end_offset", "epochs", "has_lost"),
    [
        (0, 10, [(1, 0)], False),
        (0, 20, [(1, 0), (2, 10)], False),
        (15, 20, [(2, 15)], False),
        (0, 9, [(1, 0)], True),
        (0, 0, [], True),
        (0, 20, [(1, 0), (2, 9)], True),
    ],
)
def test_offsets_and_epochs_show_lost_records(start_offset, end_offset, epochs, has_lost):
    starts = tuple(EpochStart(*each) for each in epochs)
    state = CapturedLogState(log_start_offset=start_offset, end_offset=end_offset, epochs=starts)
    assert divergence.has_lost_records(backup_to(10, last_epoch=1), state) == has_lost
    empty = backup_to(10, start_offset=10, log_start_offset=10)
    assert not divergence.has_lost_records(empty, state)


@pytest.mark.parametrize(
    ("backed_up_ms", "header", "is_compacted", "expected"),
    [
        (5_000, PLAIN, False, LogAgreement.SAME),
        (4_999, PLAIN, False, LogAgreement.DIVERGED),
        (4_999, PLAIN, True, LogAgreement.DIVERGED),
        (5_001, MERGED, True, LogAgreement.DIVERGED),
        (4_001, MERGED, False, LogAgreement.SAME),
        (4_000, MERGED, False, LogAgreement.DIVERGED),
        (1, MERGED, True, LogAgreement.UNKNOWN),
        (1, EMPTY, False, LogAgreement.UNKNOWN),
    ],
)
def test_append_times_are_compared_as_precisely_as_the_log_keeps_them(
    backed_up_ms, header, is_compacted, expected
):
    assert divergence.compare_batch(backed_up_ms, header, is_compacted=is_compacted) is expected


def test_a_gap_that_sealing_has_merged_with_earlier_records_proves_nothing():
    for header, expected in ((MERGED, LogAgreement.UNKNOWN), (PLAIN, LogAgreement.DIVERGED)):
        agreement = divergence.compare_batch(9_000, header, is_compacted=False, has_record=False)
        assert agreement is expected


def test_an_earlier_time_is_no_seam_after_a_failover_or_a_merged_batch():
    earlier = PLAIN._replace(append_timestamp_ms=4_999)
    assert divergence.is_seam(PLAIN, earlier)
    assert not divergence.is_seam(PLAIN, PLAIN)
    assert not divergence.is_seam(MERGED, earlier)
    assert not divergence.is_seam(PLAIN, earlier._replace(leader_epoch=9))


def test_foreign_topics_have_records_in_partitions_that_the_cluster_never_had():
    backups = {name: backup_to(1) for name in ("live", "deleted", "foreign")}
    point = point_of(backups | {"empty": backup_to(0), "wider": backup_to(1, partition=1)})
    cut = cut_of({"live": LED, "wider": LED}, former_topic_ids=(topic_id("deleted"),))
    assert foreign_topics(point, cut) == ["foreign", "wider"]
    assert foreign_topics(point, replace(cut, former_topic_ids=None)) == ["wider"]
