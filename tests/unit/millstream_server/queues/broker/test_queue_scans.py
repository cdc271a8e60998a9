"""A coordinator's scans, look-ups and position requests, against a real broker."""

import asyncio

import pytest

from millstream.record.queue_headers import NOT_BEFORE, ONLY_GROUP
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import queue_log_service_pb2 as pb

FAR_FUTURE_MS = 4_000_000_000_000


def values(response):
    return [record.value for record in response.records]


async def until_waiting(leader, count=1):
    while len(leader.node.replica("jobs").readers) < count:  # noqa: ASYNC110
        await asyncio.sleep(0.001)


@pytest.mark.parametrize("codec", [0, 1])
async def test_a_scan_returns_whole_records(leader, codec):
    headers = [[("trace", b"7"), ("empty", b""), ("null", None)], [], []]
    await leader.append(b"a", None, b"", keys=[None, b"k", b""], headers=headers, codec=codec)
    scan = await leader.scan()
    assert (list(scan.offsets), scan.next_offset, scan.end_offset) == ([0, 1, 2], 3, 3)
    assert [record.timestamp_ms for record in scan.records] == [1000, 1001, 1002]
    assert [record.HasField("key") for record in scan.records] == [False, True, True]
    assert [record.HasField("value") for record in scan.records] == [True, False, True]
    assert [
        (header.name, header.value if header.HasField("value") else None)
        for header in scan.records[0].headers
    ] == headers[0]
    assert leader.node.replica("jobs").counters.records_out == 3


async def test_a_scan_returns_a_record_that_arrives_during_its_wait(leader):
    scan = asyncio.create_task(leader.scan(wait_ms=30_000))
    await until_waiting(leader)
    await leader.append(b"a")
    assert values(await scan) == [b"a"]


async def test_a_scan_examines_nothing_if_its_wait_passes(leader):
    scan = await leader.scan(wait_ms=1)
    assert (scan.next_offset, values(scan)) == (0, [])
    assert not leader.node.replica("jobs").readers


async def test_scans_take_a_large_batch_in_portions(leader):
    sent = [b"%d" % number for number in range(5_000)]
    await leader.append(*sent, codec=1)
    await leader.append(b"last")
    scans = [await leader.scan(offset) for offset in (0, 2_000, 4_000)]
    assert [scan.next_offset for scan in scans] == [2_000, 4_000, 5_001]
    assert [list(scan.batch_ends) for scan in scans] == [[5_000], [5_000], [5_000, 5_001]]
    assert [value for scan in scans for value in values(scan)] == [*sent, b"last"]


async def test_the_largest_record_is_sent_alone(leader):
    await leader.append(bytes(1_000_000))
    await leader.append(bytes((15 << 20) - 200))
    assert list((await leader.scan()).offsets) == [0]
    assert list((await leader.scan(1)).offsets) == [1]
    assert [record.offset for record in (await leader.look_up(0, 1)).records] == [0]


async def test_a_scan_reports_delayed_records_and_skips_those_of_other_groups(leader):
    headers = [
        [(NOT_BEFORE, b"%d" % FAR_FUTURE_MS)],
        [(NOT_BEFORE, b"1000")],
        [(ONLY_GROUP, b"others"), (NOT_BEFORE, b"%d" % FAR_FUTURE_MS)],
        [(ONLY_GROUP, b"workers")],
    ]
    await leader.append(b"later", b"due", b"foreign", b"own", headers=headers)
    scan = await leader.scan()
    assert (values(scan), scan.next_offset) == ([b"due", b"own"], 4)
    assert (list(scan.delayed_offsets), list(scan.due_ms)) == ([0], [FAR_FUTURE_MS])


async def test_a_malformed_delay_is_no_delay(leader):
    texts = [None, b"", b"soon", b"-5", b"4e12", b"9" * 5_000, b"\xff", b" 4000000000000"]
    await leader.append(*[b"a"] * len(texts), headers=[[(NOT_BEFORE, text)] for text in texts])
    assert len((await leader.scan()).records) == len(texts)


async def test_a_scan_ends_with_its_leader_epoch(leader):
    await leader.append(b"a")
    await leader.elect(2)
    await leader.append(b"b")
    first = await leader.scan()
    second = await leader.scan(1, last_epoch=1)
    assert (values(first), first.leader_epoch) == ([b"a"], 1)
    assert (values(second), second.leader_epoch) == ([b"b"], 2)


@pytest.mark.parametrize("position", [{"offset": 2, "last_epoch": 1}, {"offset": 9}])
async def test_only_a_leader_with_a_session_reports_a_truncation(leader, position):
    await leader.append(b"a")
    await leader.elect(2)
    await leader.append(b"b", b"c")
    scan = await leader.scan(**position)
    assert (scan.truncated_offset, values(scan)) == (1, [])
    leader.node.view.session = False
    with pytest.raises(ServiceError, match="NOT_LEADER"):
        await leader.scan(**position)


async def test_a_leader_rejects_a_position_from_a_newer_epoch(leader):
    with pytest.raises(ServiceError, match="NOT_LEADER"):
        await leader.scan(5, last_epoch=2)


async def test_deleted_records_are_reported_by_the_log_start_offset(leader):
    await leader.append(*[b"a"] * 20)
    await leader.look_up(1)  # The batch is now in the cache.
    await leader.delete_before(2)
    scan = await leader.scan()
    assert (scan.start_offset, scan.next_offset, values(scan)) == (2, 0, [])
    found = await leader.look_up(1, 2)
    assert (found.start_offset, list(found.missing_offsets), values(found)) == (2, [1], [b"a"])


async def test_a_look_up_reads_scattered_records(leader):
    for first in range(0, 3_000, 100):
        await leader.append(*(b"%d" % number for number in range(first, first + 100)))
    for offsets in ([5, 7, 250, 2_999], [6, 199, 200, 1_500]):
        assert values(await leader.look_up(*offsets)) == [b"%d" % offset for offset in offsets]


async def test_only_a_leader_with_a_session_declares_an_offset_beyond_its_log_missing(leader):
    await leader.append(b"a")
    assert list((await leader.look_up(1)).missing_offsets) == [1]
    leader.node.view.session = False
    with pytest.raises(ServiceError, match="NOT_LEADER"):
        await leader.look_up(1)
    found = await leader.look_up(0, 1)
    assert (values(found), list(found.missing_offsets)) == ([b"a"], [])


async def test_a_position_is_located_within_the_log(leader):
    await leader.append(b"a", b"b", b"c")
    await leader.delete_before(1)
    assert (await leader.locate(offset=0)).offset == 1
    assert (await leader.locate(offset=9)).offset == 3
    assert (await leader.locate(timestamp_ms=1002)).offset == 2
    assert (await leader.locate(timestamp_ms=5000)).offset == 3
    assert (await leader.locate(earliest=True)).append_timestamp_ms > 1002
    assert not (await leader.locate(latest=True)).HasField("append_timestamp_ms")


async def test_more_scans_can_wait_than_a_connection_has_streams(leader):
    scans = [asyncio.create_task(leader.scan(wait_ms=30_000)) for _ in range(1_500)]
    await until_waiting(leader, len(scans))
    scans.pop().cancel()
    await leader.append(b"a")
    assert all(values(scan) == [b"a"] for scan in await asyncio.gather(*scans))


async def test_a_scan_fails_when_the_image_replaces_a_leader_that_does_not_notice(leader):
    scan = asyncio.create_task(leader.scan(wait_ms=30_000))
    await until_waiting(leader)
    leader.node.view.behind = leader.metadata.image
    leader.metadata.change_partition("jobs", 0, leader_id=None, leader_epoch=2)
    with pytest.raises(ServiceError, match="no longer leads"):
        await scan
    with pytest.raises(ServiceError, match="LEADER_NOT_AVAILABLE"):
        await leader.scan()


async def test_a_scan_fails_when_its_broker_stops(leader):
    scan = asyncio.create_task(leader.scan(wait_ms=30_000))
    await until_waiting(leader)
    await leader.node.stop()
    with pytest.raises(ServiceError) as stopped:
        await scan
    assert stopped.value.reason in (Reason.NODE_SHUTTING_DOWN, Reason.UNAVAILABLE)
    with pytest.raises(ServiceError, match="UNAVAILABLE"):
        await leader.scan()


async def test_a_scan_of_a_backlog_returns_each_record_once(leader):
    sent = [letter * 10_000 for letter in (b"a", b"b", b"c")]
    for value in sent:
        await leader.append(value)
    assert values(await leader.scan()) == sent


async def report(leader, finished_offset, group_id="workers", **position):
    position.setdefault("offset", finished_offset)
    await leader.logs.report_finished(
        pb.ReportFinishedRequest(
            topic_id=leader.topic_id, group_id=group_id, finished_offset=finished_offset, **position
        )
    )


def retention_end(leader, *group_ids):
    return leader.node.replica("jobs").retention_end(frozenset(group_ids))


async def test_retention_ends_at_the_lowest_offset_that_a_queue_has_finished(leader):
    await leader.append(b"a", b"b", b"c")
    await report(leader, 2)
    assert retention_end(leader) == 3
    assert retention_end(leader, "workers") == 2
    assert retention_end(leader, "workers", "auditors") == 0
    await report(leader, 1, "auditors")
    assert retention_end(leader, "workers", "auditors") == 1


async def test_a_report_does_not_cover_the_records_that_replace_truncated_ones(leader):
    await leader.append(b"a")
    await report(leader, 1)
    await leader.elect(2)
    await leader.append(b"b", b"c")
    assert retention_end(leader, "workers") == 0
    await report(leader, 3, last_epoch=1)
    assert retention_end(leader, "workers") == 1
