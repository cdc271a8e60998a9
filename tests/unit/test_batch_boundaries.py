"""Code that works in batches handles each item once, just below, at and above its batch size.

``tests/batching/sizes.toml`` lists the tests of all other batching constants.
"""

import asyncio
import gzip
import socket
from contextlib import ExitStack, closing, nullcontext
from itertools import pairwise
from pathlib import Path
from random import Random
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from millstream._admin import replicas
from millstream.record import compression
from millstream.v1.metadata_service_pb2 import ListTopicsRequest
from millstream_metadata.clock.timeline import Timeline
from millstream_server.alerts.evaluator import history
from millstream_server.archive.broker.archiving import history_uploader
from millstream_server.archive.store import folder, interface
from millstream_server.archive.store.opening import open_store
from millstream_server.backup.broker.restoring import history_copier
from millstream_server.cli.commands.backups import client as backup_client
from millstream_server.cli.commands.logs import searching
from millstream_server.cluster import archive_calls, backup_calls
from millstream_server.cluster.serving import public_messages
from millstream_server.erasure.planning import split_lines
from millstream_server.kafka.port import entries
from millstream_server.runtime.system.platform import WRITE_BUFFERS_MAX
from millstream_server.runtime.system.production import SystemFiles
from millstream_server.runtime.transport import listener
from millstream_server.search.loki import encoding
from millstream_server.search.scan.sealed import read_ahead
from millstream_server.shipper.files import continuation, existing_lines
from millstream_server.storage import writer
from millstream_server.storage.log import chunks, damaged_folder, log_retention
from millstream_server.storage.model.config import FlushMode, LogConfig
from millstream_server.storage.sealed import cached
from tests.fakes import metadata_images as images
from tests.fakes.broker_node import BrokerNode, with_config
from tests.fakes.cluster import FakeMetadata
from tests.fakes.storage import Appender, make_batch
from tests.waiting import until


def around(size):
    """Run a test with the counts at which a batch is almost full, full, and followed by others."""
    return pytest.mark.parametrize("count", [size - 1, size, size + 1, 2 * size + 1])


def joined(batches):
    return [item for batch in batches for item in batch]


@around(replicas._PARTITIONS_PER_CALL)
def test_an_admin_call_names_each_partition_once(count):
    assert joined(replicas._batches(list(range(count)))) == list(range(count))


@around(searching._HITS_PER_WRITE)
def test_reversed_hits_are_printed_once(count):
    assert joined(searching._reversed(list(range(count)))) == list(reversed(range(count)))


@around(entries._AT_ONCE)
async def test_each_entry_of_a_kafka_request_gets_its_own_response(count):
    async def respond(entry):
        return -entry

    assert await entries.each(respond, range(count)) == [-entry for entry in range(count)]


@around(compression._GZIP_STEP_BYTES)
def test_a_gzip_member_may_end_anywhere_in_a_step(count):
    data = Random(1).randbytes(count - len(gzip.compress(b"", 0)))
    members = gzip.compress(data, 0) + gzip.compress(b"next")
    assert compression.decompress(compression.GZIP, members, 2 * count) == data + b"next"


@around(encoding._CHUNK_BYTES)
async def test_the_chunks_of_a_loki_response_have_every_byte(count):
    data = Random(1).randbytes(count)
    assert b"".join([chunk async for chunk in encoding.chunks([data[:9], data[9:]])]) == data


@around(WRITE_BUFFERS_MAX)
def test_a_write_stores_all_its_buffers(count, tmp_path):
    buffers = [b"%d," % number for number in range(count)]
    with closing(SystemFiles().open(str(tmp_path / "file"), create=True)) as file:
        file.write(0, buffers)
    assert (tmp_path / "file").read_bytes() == b"".join(buffers)


@around(damaged_folder._COPY_BYTES)
def test_the_copy_of_a_corrupt_file_has_every_byte(count, tmp_path):
    (tmp_path / "log").mkdir()
    original = tmp_path / "log" / "0.log"
    original.write_bytes(Random(1).randbytes(count))
    kept = damaged_folder.DamagedFolder(SystemFiles(), str(original.parent))
    kept.copy(str(original))
    assert Path(kept.path, "0.log").read_bytes() == original.read_bytes()


@around(cached._CHECKED_BYTES)
def test_the_last_byte_of_a_cached_range_is_read_and_verified(count, tmp_path):
    data = Random(1).randbytes(count)
    path = tmp_path / "extent"
    extent = cached.CachedExtent(0, count, str(path), cached.checksums_of(data))
    ranges = cached.CachedRanges(cached.RemoteFile("key", count), (extent,))
    path.write_bytes(data)
    assert cached.CachedFile(SystemFiles(), ranges).read(count - 2, 2) == data[-2:]
    path.write_bytes(data[:-1] + bytes([data[-1] ^ 1]))
    with pytest.raises(cached.NotCachedError):
        cached.CachedFile(SystemFiles(), ranges).read(count - 2, 2)


@around(existing_lines._STEP_BYTES)
def test_the_last_line_feed_of_a_file_is_found(count):
    data = b"x" * (count - 1) + b"\nunfinished"
    content = SimpleNamespace(
        is_compressed=False, size=data.__len__, read=lambda start, size: data[start : start + size]
    )
    assert existing_lines._end_of_lines(content) == count


@around(3)
async def test_a_folder_lists_and_deletes_every_object(count, tmp_path, monkeypatch):
    monkeypatch.setattr(folder, "_PAGE_KEYS", 3)
    monkeypatch.setattr(interface, "_DELETE_KEYS_MAX", 3)
    keys = [f"a/{number}" for number in range(count)]
    (tmp_path / "a").mkdir()
    for key in keys:
        (tmp_path / key).touch()
    store = open_store(tmp_path.as_uri())
    try:
        assert sorted([listed.key async for listed in store.objects("a")]) == keys
        assert await store.delete(keys) == {}
    finally:
        await store.close()
    assert not list(tmp_path.glob("a/*"))


@around(backup_calls._REPORTS_PER_REQUEST_MAX)
async def test_each_restored_partition_is_reported(count, monkeypatch):
    received = []

    async def execute(plane, request):
        received.extend(request.change_backups.restore_reports.reports)

    monkeypatch.setattr(backup_calls, "execute_and_wait", execute)
    reports = [backup_calls.pb.RestoreReport(partition=number) for number in range(count)]
    await backup_calls.report_restores(None, reports)
    assert received == reports


@around(archive_calls.COMMITS_PER_REQUEST_MAX)
async def test_each_archive_pointer_gets_its_own_result(count, monkeypatch):
    async def reject_all(plane, request):
        commits = request.commit_archive_pointers.commits
        assert len(commits) <= archive_calls.COMMITS_PER_REQUEST_MAX
        results = [{"reason": "VERSION_CONFLICT", "message": one.previous_head} for one in commits]
        return archive_calls.pb.ExecuteResponse(archive_commits=results)

    monkeypatch.setattr(archive_calls, "execute_and_wait", reject_all)
    heads = [str(number) for number in range(count)]
    pointer = SimpleNamespace(record=lambda topic_id, partition: {})
    commits = [archive_calls.PointerCommit(b"", 0, head, pointer) for head in heads]
    errors = await archive_calls.commit_pointers(None, 1, commits)
    assert [error.message for error in errors] == heads


@around(4)
def test_an_erasure_examines_every_cut_of_a_split_line(count):
    size_bytes = split_lines.PORTION_BYTES_MAX // 4
    pieces = [split_lines.PieceLocation(offset, 1, "id", size_bytes) for offset in range(count)]
    windows = joined(split_lines.SplitLines(None, pieces).portions())
    assert joined(map(pairwise, windows)) == list(pairwise(pieces))


@around(log_retention._RETAINED_AT_ONCE)
def test_retention_deletes_all_expired_segments_and_no_other(count):
    appender = Appender(config=LogConfig(preallocate_bytes=0, segment_bytes=1500, retention_ms=500))
    for now_ms in [0] * count + [1000] * 2:
        appender.append(make_batch((bytes(1000),), timestamp_ms=now_ms), now_ms=now_ms)
    assert len(appender.log.segments.all) == count + 2
    while appender.log.retain(Timeline(1000), count + 2):
        pass
    assert appender.log.start_offset == count


@around(3)
def test_every_log_is_synced_in_the_background(count, monkeypatch):
    monkeypatch.setattr(writer, "_FLUSHED_TOGETHER", 3)
    appender = Appender(config=LogConfig(preallocate_bytes=0, flush_mode=FlushMode.PAGE_CACHE))
    logs = [appender.directory.create_log(bytes(16), at, appender.config) for at in range(count)]
    for log in logs:
        monkeypatch.setattr(Appender, "log", log)
        appender.append()
    assert [log.synced_end_offset for log in logs] == [0] * count
    for minute in range(4):
        appender.writer.maintain(60_000 * minute)
        appender.executor.run()
    assert [log.synced_end_offset for log in logs] == [1] * count


@around(chunks._PIECES_MAX)
def test_the_chunks_of_a_segment_cover_each_offset_once(count):
    appender = Appender()
    for _ in range(count):
        appender.append()
    found = appender.log.locate(0, count, 1)
    assert len(found) == min(count, chunks._PIECES_MAX)
    assert joined(range(one.start_offset, one.end_offset) for one in found) == list(range(count))


@around(read_ahead.GROUPS_PER_DOWNLOAD)
def test_a_download_has_the_missed_row_group_and_the_next_ones(count):
    reads = read_ahead.ReadAhead()
    reads.expect(range(count + 1))
    reads.note([0], ["level"])
    groups, _, _ = reads.widen([1], ["level"])
    assert groups == range(1, 1 + min(count, read_ahead.GROUPS_PER_DOWNLOAD))


@around(backup_client._REPAIRS_PER_ROUND)
async def test_a_repair_names_each_lost_object(count, monkeypatch):
    problems = [SimpleNamespace(key=str(number)) for number in range(count)]
    monkeypatch.setattr(backup_client, "_opened", nullcontext)
    for name, result in (("_problems", problems), ("find_backup", ()), ("repairs_in", None)):
        monkeypatch.setattr(backup_client, name, AsyncMock(return_value=result))
    client = AsyncMock()
    await backup_client._repair_continuous(None, client, SimpleNamespace(url="", root=""))
    named = joined(call.kwargs["lost_keys"] for call in client.begin.await_args_list)
    assert named == [problem.key for problem in problems]


@around(history_uploader._COMMIT_SEGMENTS)
@pytest.mark.parametrize("size_bytes", [1, history_uploader._COMMIT_BYTES // 16])
async def test_restored_history_is_archived_without_a_gap(count, size_bytes, monkeypatch):
    commits = []

    async def copy_one_offset(key, offset, copy):
        return SimpleNamespace(end_offset=offset + 1, size_bytes=size_bytes)

    async def commit(head, change):
        commits.append([segment.end_offset for segment in change.segments])
        uploader._manifest.next_offset = commits[-1][-1]

    reads = SimpleNamespace(access=SimpleNamespace(retrying_source=copy_one_offset))
    monkeypatch.setattr(history_uploader, "remote_reads", lambda replicas: reads)
    uploader = AsyncMock(
        _manifest=AsyncMock(next_offset=0, change=commit),
        _log=SimpleNamespace(key=None, start_offset=0, local_start_offset=count),
    )
    for _ in range(5):
        await history_uploader.HistoryUploader.run(uploader)
    assert joined(commits) == list(range(1, count + 1))
    fitting = history_uploader._COMMIT_BYTES // size_bytes
    assert len(commits[0]) == min(count, fitting, history_uploader._COMMIT_SEGMENTS)


@around(4096)
def test_the_last_shipped_line_is_found_in_a_shortened_file(count, monkeypatch):
    monkeypatch.setattr(continuation, "_READ_BYTES", 4096)
    monkeypatch.setattr(continuation, "has_times_before", lambda content, offset: True)
    shipped = b"x" * (count - 1) + b"\n"
    data = shipped + b"new line\n"
    content = SimpleNamespace(
        is_compressed=False,
        read=lambda start, size: data[start : start + size],
        before=lambda end: data[:end][-continuation.MARK_BYTES :],
    )
    mark = continuation.mark_after(content.before(count), count + 10_000)
    source = SimpleNamespace(marks=[mark], position=SimpleNamespace(is_distinctive=True))
    assert continuation.mark_in_shortened(source, content).offset == count


@around(3)
def test_pages_of_the_default_size_list_each_topic_once(count, monkeypatch):
    monkeypatch.setattr(public_messages, "_PAGE_SIZE_DEFAULT", 3)
    names = [f"topic-{number}" for number in range(count)]
    image = images.image_with(1)
    for number, name in enumerate(names, 1):
        image = images.after(image, images.add_topic(number, (1,), name=name))
    pages = [public_messages.topic_page(image, ListTopicsRequest())]
    while token := pages[-1].next_page_token:
        pages.append(public_messages.topic_page(image, ListTopicsRequest(page_token=token)))
    assert len(pages[0].topics) == min(count, 3)
    assert [topic.name for page in pages for topic in page.topics] == names


@around(listener._ACCEPTED_TOGETHER)
async def test_each_waiting_connection_is_accepted(count):
    peers = []

    class Connection(asyncio.Protocol):
        def connection_made(self, transport):
            peers.append(transport.get_extra_info("peername"))
            transport.close()

    server = listener.TcpListener("127.0.0.1:0", None, lambda peer, reason: None)
    address = ("127.0.0.1", server.port)
    with ExitStack() as stack:
        clients = [stack.enter_context(socket.create_connection(address)) for _ in range(count)]
        server.start(Connection, pytest.fail)
        try:
            await until(lambda: len(peers) == count)
        finally:
            await server.close()
        assert set(peers) == {client.getsockname() for client in clients}


async def test_a_silent_follower_leaves_the_isr_of_each_partition(tmp_path):
    metadata = FakeMetadata()
    config = with_config(in_sync_check_ms=20, replica_lag_time_ms_max=100)
    node = BrokerNode(metadata, tmp_path, node_id=1, config=config)
    await node.start()
    try:
        metadata.create_topic("logs", [1] * 5, replicas=[(1, 2)] * 5)
        await until(lambda: {one.isr for one in metadata.image.topic("logs").partitions} == {(1,)})
    finally:
        await node.stop()


@around(history.PAGE_LINES)
async def test_the_pages_of_the_alert_history_have_each_line_once(count):
    lines = [b"%d" % offset for offset in range(count)]

    async def read(offsets):
        yield [SimpleNamespace(value=lines[offset], timestamp_ms=1) for offset in offsets]

    log = SimpleNamespace(offsets=lambda: range(count), read=read)
    stored = history.AlertHistory(SimpleNamespace(history_log=log))
    pages = [await stored.read_here(history.pb.ReadHistoryRequest())]
    while end_offset := pages[-1].start_offset:
        pages.append(await stored.read_here(history.pb.ReadHistoryRequest(end_offset=end_offset)))
    assert len(pages[0].lines) == min(count, history.PAGE_LINES)
    assert joined(page.lines for page in reversed(pages)) == lines


@around(4)
async def test_restored_chunks_share_segments_without_a_gap(count):
    entry = SimpleNamespace(record_bytes=history_copier._SEGMENT_BYTES // 4, append_timestamp_ms=1)

    async def part_below(end_offset):
        return SimpleNamespace(entry=entry, offsets=range(end_offset - 1, end_offset))

    log = SimpleNamespace(start_offset=0, config=LogConfig())
    copier = SimpleNamespace(_log=log, _part_below=part_below)
    parts = await history_copier.HistoryCopier._with_older_chunks(copier, await part_below(count))
    assert joined(part.offsets for part in reversed(parts)) == list(range(count))[-4:]
