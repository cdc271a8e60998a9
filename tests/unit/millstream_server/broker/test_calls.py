"""`Publish`, `Subscribe`, `ListOffsets`, `DeleteRecords`, `DescribeLogDirs`, proxying included."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any
from zlib import crc32

import grpc
import pytest

from millstream.record import CODEC_NUMBERS, build_batch, compress, encode_records
from millstream.transport.shielding import shield
from millstream.v1 import broker_service_pb2 as pb
from millstream.v1 import errors_pb2, record_pb2
from millstream_protocol.errors import ServiceError
from millstream_server.runtime.rpc.errors import error_of
from tests.fakes.broker_node import BrokerNode, produce_request, with_config
from tests.fakes.cluster import FakeMetadata

StartBroker = Callable[..., Awaitable[BrokerNode]]


@pytest.fixture
async def pair(start_broker: StartBroker, metadata: FakeMetadata) -> tuple[BrokerNode, BrokerNode]:
    """Two brokers; topic "logs" has partitions 0 and 2 on the first, 1 on the second."""
    first, second = await start_broker(1), await start_broker(2)
    metadata.create_topic("logs", [1, 2, 1])
    await first.until_leading("logs", 3)
    await second.until_leading("logs", 3)
    return first, second


async def failure(call: Awaitable[Any]) -> ServiceError:
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call
    return error_of(caught.value)


def record(value: bytes | None = b"v", **fields: Any) -> pb.PublishRecord:
    return pb.PublishRecord(value=value, **fields)


async def publish(node: BrokerNode, *values: bytes, **fields: Any) -> pb.PublishResponse:
    records = [record(value) for value in values]
    return await node.stub.Publish(
        pb.PublishRequest(topic="logs", records=records, **fields), timeout=10
    )


async def subscribe(node: BrokerNode, **fields: Any) -> list[pb.SubscribedRecord]:
    call = node.stub.Subscribe(pb.SubscribeRequest(topic="logs", **fields), timeout=10)
    return [record async for response in call for record in response.records]


EARLIEST = pb.Position(earliest=True)
LATEST = pb.Position(latest=True)


async def test_records_go_by_the_crc_of_their_key_through_any_broker(
    pair: tuple[BrokerNode, BrokerNode],
) -> None:
    keys = [b"key-%d" % number for number in range(30)]
    records = [record(key, key=key) for key in keys]
    for node in pair:
        response = await node.stub.Publish(pb.PublishRequest(topic="logs", records=records))
        assert [r.partition for r in response.records] == [crc32(key) % 3 for key in keys]
        assert response.durability == pb.DURABILITY_REPLICATED_DISK
    for node in pair:
        read = await subscribe(node, start=EARLIEST, stop=LATEST)
        assert len(read) == 60
        for number in range(3):
            of_partition = [r.value for r in read if r.partition == number]
            assert of_partition == 2 * [key for key in keys if crc32(key) % 3 == number]


async def test_records_without_a_key_of_one_call_stay_together(
    pair: tuple[BrokerNode, BrokerNode],
) -> None:
    response = await publish(pair[0], b"a", b"b", b"c")
    assert len({r.partition for r in response.records}) == 1
    assert [r.offset for r in response.records] == [0, 1, 2]


async def test_everything_that_a_record_can_hold_comes_back(
    pair: tuple[BrokerNode, BrokerNode],
) -> None:
    headers = [
        record_pb2.Header(name="h", value=b"\xff"),
        record_pb2.Header(name="h"),
        record_pb2.Header(name="", value=b""),
    ]
    sent = [
        pb.PublishRecord(),
        pb.PublishRecord(key=b"", value=b""),
        pb.PublishRecord(key_text="käse", value_text="wert", timestamp_ms=5),
        pb.PublishRecord(key=b"\xff\xfe", value=b"\x80", headers=headers, timestamp_ms=4),
    ]
    node = pair[0]
    await node.stub.Publish(pb.PublishRequest(topic="logs", partition=1, records=sent))
    raw = await subscribe(node, start=EARLIEST, stop=LATEST)
    assert [r.WhichOneof("value_form") for r in raw] == [None, "value", "value", "value"]
    assert [r.WhichOneof("key_form") for r in raw] == [None, "key", "key", "key"]
    assert raw[2].key == "käse".encode()
    assert list(raw[3].headers) == headers
    assert [r.timestamp_ms for r in raw[2:]] == [5, 4]
    text = await subscribe(node, start=EARLIEST, stop=LATEST, text=True)
    assert (text[2].key_text, text[2].value_text) == ("käse", "wert")
    assert text[3].WhichOneof("value_form") == "value"


async def test_an_idempotent_publish_is_appended_once(
    pair: tuple[BrokerNode, BrokerNode],
) -> None:
    for node in pair:
        response = await publish(node, b"a", b"b", partition=1, producer_id=5)
        assert [r.offset for r in response.records] == [0, 1]
    wrong = failure(publish(pair[0], b"a", partition=1, producer_id=5, base_sequence=7))
    assert (await wrong).reason == "OUT_OF_ORDER_SEQUENCE"
    assert (await failure(publish(pair[0], b"a", producer_id=5))).reason == "INVALID_REQUEST"
    leader = publish(pair[0], b"a", partition=1, producer_id=5, acks=pb.ACKS_LEADER)
    assert (await failure(leader)).reason == "INVALID_REQUEST"


async def test_bad_publishes_get_their_reason(
    pair: tuple[BrokerNode, BrokerNode], metadata: FakeMetadata
) -> None:
    node = pair[0]
    metadata.create_topic("__consumer_offsets", [1])
    metadata.create_topic("leaderless", [])
    metadata.change_partition("logs", 2, leader_id=None, leader_epoch=2)

    async def reason(**fields: Any) -> str:
        fields = {"topic": "logs", "records": [record()], **fields}
        return (await failure(node.stub.Publish(pb.PublishRequest(**fields)))).reason

    assert await reason(topic="unknown") == "UNKNOWN_TOPIC"
    assert await reason(partition=9) == "UNKNOWN_PARTITION"
    assert await reason(records=[]) == "INVALID_REQUEST"
    assert await reason(acks=9) == "INVALID_REQUEST"
    assert await reason(topic="__consumer_offsets") == "INTERNAL_TOPIC"
    assert await reason(records=[record(b"v" * (1 << 20) + b"v")], partition=0) == (
        "RECORD_TOO_LARGE"
    )
    too_large = [record(bytes(1 << 20))] * 15
    assert await reason(records=too_large, partition=0) == "REQUEST_TOO_LARGE"
    assert await reason(records=[record(timestamp_ms=-1)], partition=0) == "INVALID_REQUEST"
    assert await reason(base_sequence=1) == "INVALID_REQUEST"
    assert await reason(partition=1, forwarded=True) == "NOT_LEADER"
    assert node.replica("logs").state.end_offset == 0


async def test_a_topic_is_created_by_publishing_only_where_that_is_on(
    start_broker: StartBroker,
) -> None:
    node = await start_broker(config=with_config(auto_create_topics=True))
    node.view.auto_create_leaders = [1]
    response = await publish(node, b"a")
    assert response.records[0].offset == 0
    assert node.view.executed[0].auto_create_topic.name == "logs"


async def test_subscribe_starts_and_stops_where_it_is_told(
    pair: tuple[BrokerNode, BrokerNode],
) -> None:
    node = pair[0]
    records = [record(b"%d" % number, timestamp_ms=1000 * number) for number in range(10)]
    await node.stub.Publish(pb.PublishRequest(topic="logs", partition=1, records=records))

    async def offsets(**fields: Any) -> list[int]:
        return [r.offset for r in await subscribe(node, partitions=[1], **fields)]

    assert await offsets(start=pb.Position(offset=7), stop=LATEST) == [7, 8, 9]
    assert await offsets(start=EARLIEST, stop=pb.Position(offset=2)) == [0, 1]
    by_time = {"start": pb.Position(timestamp_ms=2500), "stop": pb.Position(timestamp_ms=5000)}
    assert await offsets(**by_time) == [3, 4]
    assert await offsets(start=EARLIEST, max_records=4) == [0, 1, 2, 3]
    assert await offsets(start=LATEST, stop=LATEST) == []
    beyond = failure(subscribe(node, partitions=[1], start=pb.Position(offset=99)))
    assert (await beyond).reason == "OFFSET_OUT_OF_RANGE"
    unknown = failure(subscribe(node, partitions=[7]))
    assert (await unknown).reason == "UNKNOWN_PARTITION"


async def test_subscribe_goes_on_with_what_comes_and_stops_at_a_time(
    pair: tuple[BrokerNode, BrokerNode],
) -> None:
    node = pair[0]
    call = node.stub.Subscribe(
        pb.SubscribeRequest(topic="logs", start=EARLIEST, stop=pb.Position(timestamp_ms=100)),
        timeout=60,
    )
    reading = asyncio.create_task(call.read())
    for partition in range(3):
        records = [record(b"in", timestamp_ms=1), record(b"out", timestamp_ms=100)]
        await node.stub.Publish(
            pb.PublishRequest(topic="logs", partition=partition, records=records)
        )
    first = await asyncio.wait_for(reading, 10)
    assert isinstance(first, pb.SubscribeResponse)
    values = [r.value for r in first.records]
    while isinstance(response := await call.read(), pb.SubscribeResponse):
        values += [r.value for r in response.records]
    assert values == [b"in"] * 3


async def test_offsets_are_listed_through_any_broker(
    pair: tuple[BrokerNode, BrokerNode], metadata: FakeMetadata
) -> None:
    records = [record(timestamp_ms=10 * number) for number in range(5)]
    for partition in range(3):
        await pair[0].stub.Publish(
            pb.PublishRequest(topic="logs", partition=partition, records=records)
        )
    topic_id = metadata.image.topic_ids["logs"]
    positions = [
        (EARLIEST, 0, None),
        (LATEST, 5, None),
        (pb.Position(offset=3), 3, None),
        (pb.Position(timestamp_ms=25), 3, 30),
        (pb.Position(timestamp_ms=999), None, None),
    ]
    queries = [
        pb.OffsetQuery(topic_id=topic_id, partition=partition, position=position)
        for partition in range(3)
        for position, _, _ in positions
    ]
    for node in pair:
        response = await node.stub.ListOffsets(pb.ListOffsetsRequest(queries=queries))
        found = [
            (
                answer.offset if answer.HasField("offset") else None,
                answer.timestamp_ms if answer.HasField("timestamp_ms") else None,
            )
            for answer in response.answers
        ]
        assert found == [(offset, time) for _ in range(3) for _, offset, time in positions]
        assert {answer.topic for answer in response.answers} == {"logs"}


async def test_every_query_has_its_own_error(pair: tuple[BrokerNode, BrokerNode]) -> None:
    queries = [
        pb.OffsetQuery(topic="unknown", position=LATEST),
        pb.OffsetQuery(topic="logs", partition=9, position=LATEST),
        pb.OffsetQuery(topic="logs", partition=0, position=pb.Position(offset=9)),
        pb.OffsetQuery(topic="logs", partition=0),
        pb.OffsetQuery(topic_id=bytes(16), position=LATEST),
        pb.OffsetQuery(topic="logs", partition=0, position=LATEST),
    ]
    response = await pair[0].stub.ListOffsets(pb.ListOffsetsRequest(queries=queries))
    reasons = [
        errors_pb2.ErrorReason.Name(answer.error).removeprefix("ERROR_REASON_")
        for answer in response.answers
    ]
    assert reasons == [
        "UNKNOWN_TOPIC",
        "UNKNOWN_PARTITION",
        "OFFSET_OUT_OF_RANGE",
        "INVALID_REQUEST",
        "UNKNOWN_TOPIC",
        "UNSPECIFIED",
    ]


async def test_end_offsets_are_told_within_the_session_only(
    pair: tuple[BrokerNode, BrokerNode],
) -> None:
    pair[0].view.session = False
    query = pb.OffsetQuery(topic="logs", partition=0, position=LATEST)
    response = await pair[0].stub.ListOffsets(pb.ListOffsetsRequest(queries=[query]))
    assert response.answers[0].error == errors_pb2.ERROR_REASON_NOT_LEADER


async def test_records_are_deleted_through_any_broker(
    pair: tuple[BrokerNode, BrokerNode],
) -> None:
    await publish(pair[0], b"a", b"b", b"c", partition=1)
    deletions = [
        pb.RecordDeletion(topic="logs", partition=1, before_offset=2),
        pb.RecordDeletion(topic="logs", partition=1, before_offset=9),
        pb.RecordDeletion(topic="unknown"),
        pb.RecordDeletion(topic="logs", partition=1),
    ]
    response = await pair[0].stub.DeleteRecords(pb.DeleteRecordsRequest(deletions=deletions))
    first, beyond, unknown, all_of_them = response.results
    assert (first.error, first.log_start_offset) == (0, 2)
    assert beyond.error == errors_pb2.ERROR_REASON_OFFSET_OUT_OF_RANGE
    assert unknown.error == errors_pb2.ERROR_REASON_UNKNOWN_TOPIC
    assert all_of_them.log_start_offset == 3
    assert pair[1].replica("logs", 1).log.start_offset == 3


async def test_the_log_directory_is_described(pair: tuple[BrokerNode, BrokerNode]) -> None:
    await publish(pair[0], b"a", partition=0)
    response = await pair[0].stub.DescribeLogDirs(pb.DescribeLogDirsRequest())
    directory = response.log_dirs[0]
    assert response.node_id == 1
    assert directory.total_bytes >= directory.free_bytes > 0
    assert directory.offline_reason == ""
    ends = {entry.partition: entry.log_end_offset for entry in directory.partitions}
    assert ends == {0: 1, 2: 0}
    none = await pair[0].stub.DescribeLogDirs(pb.DescribeLogDirsRequest(topics=["other"]))
    assert not none.log_dirs[0].partitions


@pytest.mark.parametrize("method", ["Publish", "ListOffsets", "DeleteRecords", "Subscribe"])
async def test_malformed_bytes_get_a_reason(
    pair: tuple[BrokerNode, BrokerNode], method: str
) -> None:
    path = f"/millstream.v1.BrokerService/{method}"
    channel = pair[0].channel
    if method == "Subscribe":
        call: Any = channel.unary_stream(path)(b"\xff\xff").read()
    else:
        call = channel.unary_unary(path)(b"\xff\xff")
    assert (await failure(call)).reason == "INVALID_REQUEST"


async def test_a_publish_waits_for_the_leader_that_is_being_elected(
    broker: BrokerNode, metadata: FakeMetadata
) -> None:
    await broker.lead("logs")
    metadata.change_partition("logs", 0, leader_id=None, leader_epoch=2)
    request = pb.PublishRequest(topic="logs", records=[pb.PublishRecord(value=b"v")])
    publishing = asyncio.ensure_future(broker.stub.Publish(request))
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(shield(publishing), 0.1)
    metadata.change_partition("logs", 0, leader_id=1, leader_epoch=3)
    response = await asyncio.wait_for(publishing, 10)
    assert response.records[0].offset == 0


async def test_the_records_of_one_publish_are_bounded(
    start_broker: Callable[..., Awaitable[BrokerNode]],
) -> None:
    node = await start_broker(config=with_config(publish_records_max=2))
    await node.lead("logs")
    assert len((await publish(node, b"a", b"b")).records) == 2
    error = await failure(publish(node, b"a", b"b", b"c"))
    assert error.reason == "REQUEST_TOO_LARGE"


async def test_a_query_that_fails_inside_an_answer_is_counted(broker: BrokerNode) -> None:
    query = pb.OffsetQuery(topic="nowhere", position=pb.Position(latest=True))
    response = await broker.stub.ListOffsets(pb.ListOffsetsRequest(queries=[query]))
    assert response.answers[0].error
    counted = broker.scrape(
        "millstream_request_errors_total", api="list_offsets", code="UNKNOWN_TOPIC"
    )
    assert counted == 1


@pytest.mark.parametrize("name", ["expected_offset", "fencing_token"])
async def test_nothing_is_appended_on_a_condition_that_is_not_supported(
    pair: tuple[BrokerNode, BrokerNode], name: str
) -> None:
    for node in pair:
        refused = await failure(publish(node, b"v", partition=1, **{name: 0}))
        assert refused.reason == "UNSUPPORTED"
        assert name in refused.message
    assert await subscribe(pair[0], start=EARLIEST, stop=LATEST) == []


async def test_a_subscription_waits_for_the_leader_that_is_being_elected(
    pair: tuple[BrokerNode, BrokerNode], metadata: FakeMetadata
) -> None:
    await publish(pair[0], b"v", partition=1)
    metadata.change_partition("logs", 1, leader_id=None, leader_epoch=2)
    reading = asyncio.ensure_future(subscribe(pair[0], start=EARLIEST, stop=LATEST))
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(shield(reading), 0.1)
    metadata.change_partition("logs", 1, leader_id=2, leader_epoch=3)
    assert [record.value for record in await asyncio.wait_for(reading, 10)] == [b"v"]


async def test_a_subscription_names_the_leader_that_it_cannot_reach(pair):
    await pair[1].stop()
    error = await failure(subscribe(pair[0], start=EARLIEST))
    assert error.reason == "UNAVAILABLE"
    assert error.message.startswith("broker 2, the leader of partition 1, is unavailable: ")


async def test_a_topic_that_was_made_elsewhere_a_moment_ago_is_found(
    pair: tuple[BrokerNode, BrokerNode], metadata: FakeMetadata
) -> None:
    def fall_behind() -> None:
        pair[0].view.behind = before

    before = metadata.image
    metadata.create_topic("new", [2])
    query = pb.OffsetQuery(topic="new", position=LATEST)
    fall_behind()
    assert (await pair[0].stub.Publish(pb.PublishRequest(topic="new", records=[record()]))).records
    fall_behind()
    request = pb.SubscribeRequest(topic="new", start=EARLIEST, stop=LATEST)
    assert len([answer async for answer in pair[0].stub.Subscribe(request)]) == 1
    fall_behind()
    found = await pair[0].stub.ListOffsets(pb.ListOffsetsRequest(queries=[query]))
    assert found.answers[0].offset == 1
    fall_behind()
    deletion = pb.RecordDeletion(topic="new")
    deleted = await pair[0].stub.DeleteRecords(pb.DeleteRecordsRequest(deletions=[deletion]))
    assert deleted.results[0].log_start_offset == 1


@pytest.mark.parametrize("by_id", [False, True])
async def test_offsets_of_a_new_topic_are_listed_while_broker_and_leader_lag(
    pair: tuple[BrokerNode, BrokerNode], metadata: FakeMetadata, by_id: bool
) -> None:
    before = metadata.image
    topic_id = metadata.create_topic("new", [2])
    await pair[0].stub.Publish(pb.PublishRequest(topic="new", records=[record()]))
    for node in pair:
        node.view.behind = before
    name = {"topic_id": topic_id} if by_id else {"topic": "new"}
    request = pb.ListOffsetsRequest(queries=[pb.OffsetQuery(**name, position=LATEST)])
    assert (await pair[0].stub.ListOffsets(request)).answers[0].offset == 1


async def test_an_empty_key_goes_where_records_without_a_key_go(
    pair: tuple[BrokerNode, BrokerNode],
) -> None:
    partitions = set()
    for _ in range(20):
        records = [record(key=b""), record(), record(key_text="")]
        response = await pair[0].stub.Publish(pb.PublishRequest(topic="logs", records=records))
        [partition] = {one.partition for one in response.records}
        partitions.add(partition)
    assert partitions == {0, 1, 2}


async def test_a_position_that_says_what_it_is_not_is_refused(
    pair: tuple[BrokerNode, BrokerNode],
) -> None:
    for position in (pb.Position(earliest=False), pb.Position(latest=False)):
        for fields in ({"start": position}, {"stop": position}):
            refused = await failure(subscribe(pair[0], **fields))
            assert refused.reason == "INVALID_REQUEST"
            assert "is false" in refused.message
        query = pb.OffsetQuery(topic="logs", partition=1, position=position)
        answer = await pair[0].stub.ListOffsets(pb.ListOffsetsRequest(queries=[query]))
        assert answer.answers[0].error == errors_pb2.ERROR_REASON_INVALID_REQUEST


@pytest.mark.slow
@pytest.mark.parametrize("text", [True, False])
async def test_stock_clients_can_take_what_compressed_topics_hold(
    pair: tuple[BrokerNode, BrokerNode], text: bool
) -> None:
    topic_id = pair[0].metadata.image.topic_ids["logs"]
    values = [b"x" * 50_000] * 200
    payload = compress(
        CODEC_NUMBERS["zstd"], encode_records(values, None, None, [[("h", b"y" * 20_000)]] * 200)
    )
    batch = build_batch(
        payload,
        record_count=len(values),
        attributes=CODEC_NUMBERS["zstd"],
        base_timestamp_ms=1,
        max_timestamp_ms=1,
    )
    call = pair[0].stub.Produce()
    await call.write(produce_request(topic_id, batch))
    response = await call.read()
    assert isinstance(response, pb.ProduceResponse)
    assert not response.results[0].error
    call.cancel()
    request = pb.SubscribeRequest(topic="logs", start=EARLIEST, stop=LATEST, text=text)
    for node in pair:
        sizes = [answer.ByteSize() async for answer in node.stub.Subscribe(request)]
        assert sum(sizes) > 14_000_000
        assert max(sizes) <= 256 * 1024


async def test_the_last_records_are_read_by_partition_or_of_the_whole_topic(
    pair: tuple[BrokerNode, BrokerNode],
) -> None:
    for partition in range(3):
        records = [record(timestamp_ms=10 * number + partition) for number in range(4)]
        request = pb.PublishRequest(topic="logs", partition=partition, records=records)
        await pair[0].stub.Publish(request)

    async def times(node: BrokerNode, **fields: Any) -> list[int]:
        return [one.timestamp_ms for one in await subscribe(node, **fields)]

    for node in pair:
        last = pb.Position(last=1)
        assert sorted(await times(node, start=last, stop=LATEST)) == [30, 31, 32]
        assert await times(node, partitions=[1], start=pb.Position(last=9), stop=last) == [
            1,
            11,
            21,
        ]
        assert await times(node, newest=5) == [21, 22, 30, 31, 32]
        assert await times(node, newest=2, partitions=[0]) == [20, 30]
        assert len(await times(node, newest=100)) == 12
        refused = await failure(subscribe(node, newest=1, start=EARLIEST))
        assert refused.reason == "INVALID_REQUEST"


async def test_a_position_may_be_a_time_as_people_write_it(
    pair: tuple[BrokerNode, BrokerNode],
) -> None:
    records = [record(timestamp_ms=1000 * number) for number in range(5)]
    await pair[0].stub.Publish(pb.PublishRequest(topic="logs", partition=1, records=records))
    since = pb.Position(time="1970-01-01 01:00:03 +01:00")
    for node in pair:
        read = await subscribe(node, partitions=[1], start=since, stop=LATEST)
        assert [one.offset for one in read] == [3, 4]
        query = pb.OffsetQuery(topic="logs", partition=1, position=since)
        answer = await node.stub.ListOffsets(pb.ListOffsetsRequest(queries=[query]))
        assert answer.answers[0].offset == 3
        refused = await failure(subscribe(node, start=pb.Position(time="someday")))
        assert refused.reason == "INVALID_REQUEST"
        assert "'someday' is not a time" in refused.message


async def test_a_subscription_is_checked_against_what_its_reader_has_read(pair, metadata):
    publish = pb.PublishRequest(topic="logs", partition=1, records=[record(), record()])
    await pair[1].stub.Publish(publish)
    epoch = (await subscribe(pair[1], partitions=[1], start=EARLIEST, stop=LATEST))[0].leader_epoch
    sound = {
        "topic_id": metadata.image.topic("logs").topic_id,
        "partitions": [1],
        "start": pb.Position(offset=1),
        "stop": LATEST,
        "last_epoch": epoch,
    }
    for node in pair:
        assert [one.offset for one in await subscribe(node, **sound)] == [1]
        for reason, change in (
            ("LOG_TRUNCATED", {"start": pb.Position(offset=3)}),
            ("NOT_LEADER", {"last_epoch": epoch + 1, "forwarded": True}),
            ("UNKNOWN_TOPIC", {"topic_id": b"x" * 16}),
            ("INVALID_REQUEST", {"start": EARLIEST}),
            ("INVALID_REQUEST", {"partitions": []}),
        ):
            assert (await failure(subscribe(node, **sound | change))).reason == reason


async def test_a_leader_tells_the_broker_between_when_reading_has_begun(
    pair: tuple[BrokerNode, BrokerNode], metadata: FakeMetadata
) -> None:
    request = pb.SubscribeRequest(topic="logs", partitions=[1], forwarded=True)
    call = pair[1].stub.Subscribe(request)
    assert await asyncio.wait_for(call.read(), 10) == pb.SubscribeResponse()
    metadata.change_partition("logs", 1, leader_id=1, leader_epoch=2)
    assert (await failure(call.read())).reason == "NOT_LEADER"


async def test_a_subscription_that_has_begun_never_begins_again_elsewhere(
    broker: BrokerNode, metadata: FakeMetadata
) -> None:
    await broker.lead("logs")
    reading = asyncio.ensure_future(subscribe(broker))  # reads only new records
    async with asyncio.timeout(10):
        while not broker.replica("logs").readers:  # noqa: ASYNC110
            await asyncio.sleep(0)
    metadata.change_partition("logs", 0, leader_id=None, leader_epoch=2)
    assert (await failure(reading)).reason in ("NOT_LEADER", "LEADER_NOT_AVAILABLE")
