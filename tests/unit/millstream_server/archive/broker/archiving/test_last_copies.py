"""No eviction, deletion or command removes the last good copy of a line."""

import pytest
from msgspec.structs import replace

from millstream_metadata.backup_state import BackupState
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1.backup_metadata_pb2 import BackupCommit
from millstream_server.archive.broker.state.pins import BackupPins
from millstream_server.archive.broker.state.suspects import RepairOffer
from millstream_server.archive.manifests.format import decode, encode
from tests.fakes.archiving_brokers import NEVER_MS, TOPIC
from tests.waiting import until

pytestmark = pytest.mark.slow


def key_of(brokers, index=0, part="parquet") -> str:
    return brokers.folder.key(brokers.segments()[index][part]["name"])


def corrupt(brokers, key: str) -> None:
    data = bytearray(brokers.bucket.objects[key])
    data[len(data) // 2] ^= 1
    brokers.bucket.put(key, bytes(data))


def report_of(brokers):
    return brokers.leader.app.archive.report()


@pytest.fixture
async def brokers(unstarted):
    await unstarted.start(watch_interval_ms=50, watches_per_sample=2)
    return unstarted


@pytest.fixture
async def unwatched(unstarted):
    """A broker that neither samples its archive nor checks the marker by itself."""
    await unstarted.start(check_interval_ms=NEVER_MS)
    return unstarted


@pytest.mark.parametrize(
    ("part", "is_missing"), [("parquet", True), ("parquet", False), ("outline", True)]
)
async def test_a_lost_object_is_uploaded_again_before_its_eviction(unwatched, part, is_missing):
    brokers = unwatched
    await brokers.archive(2)
    key = key_of(brokers, 1, part)
    if is_missing:
        brokers.bucket.delete(key)
    else:
        corrupt(brokers, key)
    await brokers.evict()
    await until(lambda: key_of(brokers, 1, part) != key)
    assert brokers.rows() == brokers.lines


async def test_a_lost_head_and_page_are_written_again_before_an_eviction(unwatched):
    brokers = unwatched
    await brokers.archive(3)
    head = brokers.head()
    names = head["name"], head["pages"][0]["page"]["name"]
    manifests = brokers.feature.binding.manifests
    cached_head = await manifests.head(brokers.folder, brokers.pointer)
    await manifests.page(brokers.folder, cached_head.pages[0])
    lost = {key: brokers.bucket.objects.pop(key) for key in map(brokers.folder.key, names)}
    await brokers.evict()
    assert lost.items() <= brokers.bucket.objects.items()


async def test_a_segment_that_cannot_be_uploaded_again_stays_and_is_reported(unwatched):
    brokers = unwatched
    await brokers.archive()
    key = key_of(brokers)
    brokers.bucket.delete(key)
    hold = brokers.store.hold("put", ".parquet")
    await brokers.configure(local_retention_ms=1)
    [fault] = await until(lambda: report_of(brokers).failed_checks)
    assert key in fault.reason
    assert brokers.log.local_start_offset == 0
    hold.release()
    await until(lambda: brokers.log.local_start_offset and not report_of(brokers).failed_checks)


async def test_a_follower_replaces_a_segment_that_the_leader_has_evicted(brokers):
    await brokers.archive(3)
    await brokers.add_follower(2)  # Its one segment begins before and ends after the lost one.
    follower = brokers.nodes[2]
    archive = follower.app.archive
    checked_end = archive.checked_end
    archive.checked_end = lambda _key, _end: 0
    await brokers.evict()
    offers = []
    brokers.bucket.observers.append(
        lambda operation, key: (
            operation == "delete" and "/repairs/" in key and offers.append(brokers.bucket.get(key))
        )
    )
    key = key_of(brokers, 1)
    brokers.bucket.delete(key)
    archive.checked_end = checked_end
    await until(lambda: follower.replica(TOPIC).log.local_start_offset == 30)
    await until(lambda: key_of(brokers, 1) != key)
    assert brokers.rows() == brokers.lines
    assert key.endswith(decode(offers[0], RepairOffer).replaces)
    await brokers.until_collected()


async def test_a_lost_segment_that_spans_several_local_ones_is_replaced(unstarted):
    brokers = unstarted
    await brokers.start(check_interval_ms=NEVER_MS)
    await brokers.configure(remote_log_copy_disable="true")
    await brokers.write()
    await brokers.write()
    await brokers.add_follower(2)
    for leader_id in (2, 1):
        epoch = brokers.metadata.image.partition(*brokers.key).leader_epoch + 1
        brokers.metadata.change_partition(TOPIC, 0, leader_id=leader_id, leader_epoch=epoch)
        await brokers.leader.until_leading(TOPIC)
        if leader_id == 2:
            await brokers.configure(remote_log_copy_disable="false")
            await brokers.until_published()
    assert (len(brokers.segments()), len(brokers.log.segments.all)) == (1, 3)
    key = key_of(brokers)
    brokers.bucket.delete(key)
    await brokers.evict()
    await until(lambda: key_of(brokers) != key)
    assert brokers.rows() == brokers.lines


async def test_a_trim_inside_a_lost_segment_takes_the_rest_from_the_disk(unwatched):
    await unwatched.archive()
    unwatched.bucket.delete(key_of(unwatched))
    await unwatched.trim(4)
    await unwatched.until_published(4)


async def test_an_expired_object_is_replaced_or_reported_without_a_read(brokers):
    await brokers.archive()
    key = key_of(brokers)
    brokers.bucket.delete(key)
    await until(lambda: key_of(brokers) != key)
    await brokers.evict()
    brokers.bucket.delete(key_of(brokers))
    [fault] = await until(lambda: report_of(brokers).unreadable)
    assert fault.end_offset == 10


async def test_objects_are_sampled_less_often_than_offers_are_listed(unstarted):
    brokers = unstarted
    await brokers.start(watch_interval_ms=5, watches_per_sample=4)
    await brokers.archive()
    await brokers.add_follower(2)
    requests = brokers.store.requests
    sample = "get", key_of(brokers)
    requests.clear()
    await until(lambda: requests.count(sample) >= 2)
    first = requests.index(sample)
    between = requests[first : requests.index(sample, first + 1)]
    assert sum(operation == "list" and "repairs" in key for operation, key in between) == 4


async def test_the_backup_does_not_download_a_head_that_this_broker_wrote(unwatched):
    brokers = unwatched
    await brokers.archive()
    pins = BackupPins(brokers.context.cluster, brokers.feature.binding)
    head = await pins.loader.archive_head(brokers.folder, brokers.pointer)
    assert head.end_offset == 10
    assert ("get", brokers.folder.key(head.name)) not in brokers.store.requests


async def test_cold_objects_are_reported_without_a_read_and_keep_the_local_copy(brokers):
    await brokers.archive()
    cold_keys = brokers.bucket.cold_keys
    cold_keys.update((key_of(brokers), brokers.store.marker_key))
    await until(lambda: brokers.store.cold_keys == cold_keys)
    await brokers.configure(local_retention_ms=1)
    await until(lambda: report_of(brokers).failed_checks)
    report = report_of(brokers)
    assert (report.has_cold_objects, report.problem) == (True, "")
    assert brokers.log.local_start_offset == 0
    cold_keys.clear()
    await until(lambda: brokers.log.local_start_offset and not report_of(brokers).has_cold_objects)


async def test_an_expired_marker_is_written_again(unwatched):
    brokers = unwatched
    await brokers.archive()
    await brokers.evict()
    marker = brokers.bucket.objects.pop(brokers.store.marker_key)
    with pytest.raises(ServiceError, match="not lost"):
        await brokers.feature.binding.replace_lost()
    assert brokers.bucket.objects[brokers.store.marker_key] == marker
    await brokers.archive()


async def test_an_archive_that_still_has_records_is_kept_if_it_is_declared_lost(unwatched):
    brokers = unwatched
    await brokers.archive()
    await brokers.evict()
    before = brokers.metadata.image.archive
    brokers.bucket.delete(brokers.store.marker_key)
    brokers.bucket.delete(brokers.folder.key(brokers.pointer.head))
    assert not await brokers.feature.binding.replace_lost()
    assert brokers.metadata.image.archive == before
    await brokers.archive()


@pytest.mark.parametrize("is_swept", [False, True], ids=["superseded", "abandoned"])
async def test_objects_stay_for_as_long_as_the_backup_pins_them(brokers, monkeypatch, is_swept):
    async def among(_self, _folder, names):
        return pinned.intersection(names)

    pinned, unpinned = set(), "000000000001-1-cd.parquet"
    monkeypatch.setattr(BackupPins, "among", among)
    await brokers.archive()
    if is_swept:
        pinned.add("000000000001-1-ab.parquet")
        for name in (*pinned, unpinned):
            brokers.bucket.put(brokers.folder.key(name), b"")
        await brokers.elect(1)  # A new leader sweeps.
    else:
        [segment] = brokers.segments()
        pinned.add(segment["parquet"]["name"])
        unpinned = segment["outline"]["name"]
        await brokers.trim(10)
    await until(lambda: brokers.folder.key(unpinned) not in brokers.bucket.objects)
    assert set(map(brokers.folder.key, pinned)) <= brokers.bucket.objects.keys()
    pinned.clear()
    await brokers.elect(1)
    await brokers.until_collected()


async def test_a_lost_backup_point_pins_every_object_and_topic(unwatched):
    pins = BackupPins(unwatched.context.cluster, unwatched.feature.binding)
    folder = unwatched.folder
    image = unwatched.metadata.image
    names = {"000000000001-1-ab.parquet"}
    assert not await pins.among(folder, names)
    assert not await pins.has_topic(folder.topic_id)
    commit = BackupCommit(sequence=1, point={"name": "000000000001-0-ab.backup.point.json"})
    unwatched.metadata.change(replace(image, backups=BackupState(commit=commit)))
    assert await pins.among(folder, names) == names
    assert await pins.has_topic(folder.topic_id)
    with pytest.raises(ServiceError, match="point of the continuous backup is lost"):
        await pins.exactly_among(folder, names)


def test_an_offer_of_format_1_is_read_and_written_unchanged():
    stored = (
        b'{"format_version":1,"replaces":"000000000002-1-ab.parquet","segment":{"base_offset":10,'
        b'"end_offset":20,"size_bytes":30,"record_bytes":40,"max_timestamp_ms":5,'
        b'"append_timestamp_ms":6,"oldest_ms":4,"parquet":{"name":"000000000003-1-cd.parquet",'
        b'"size_bytes":20,"crc32c":7},"outline":{"name":"000000000003-1-cd.outline",'
        b'"size_bytes":10,"crc32c":8},"index":null,"aborted":null,"tail_bytes":9,"record_count":10,'
        b'"parser_version":1,"epochs":[[1,10]]}}'
    )
    assert encode(decode(stored, RepairOffer)) == stored
