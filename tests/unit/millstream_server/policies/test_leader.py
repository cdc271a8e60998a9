"""A leader holds back the appends of a topic with policies until a worker has rewritten them."""

import asyncio

import pytest
from msgspec.structs import replace

from millstream.record import build_batch, encode_records
from millstream.v1 import broker_service_pb2 as pb
from millstream.v1.errors_pb2 import RETRY_ADVICE_NEVER
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.metadata_command_pb2 import ChangeCatalog
from millstream_server.broker.state.partition import Role
from millstream_server.logs.ingestion.whole_lines import WholeLine
from millstream_server.policies import rewriter
from millstream_server.policies.broker import append_queue
from millstream_server.policies.rewriting.worker import run_task
from millstream_server.runtime.rpc.callers import CHECKED_LINES
from millstream_server.runtime.transport.forwarding import CLIENT
from millstream_server.schemas.decoding.registry import KnownSchemas
from tests.fakes.broker_node import BrokerNode, batch_of, produce_request
from tests.fakes.cluster import FakeMetadata
from tests.fakes.events import Events
from tests.fakes.fetch_broker import reason
from tests.fakes.kafka_batches import read_by_sdk
from tests.waiting import until

SECRETS = {"name": "pii", "topics": ["logs*"], "mask": {"detectors": ["email"]}}
HEALTH = {"name": "health", "topics": ["logs*"], "where": "healthz", "drop": {}}
CURRENT = {"uses_own_values": True, "reads_schemas": True}


class HeldWorker:
    """Runs tasks in this process, while ``is_running`` is set."""

    def __init__(self):
        self.is_running = asyncio.Event()
        self.is_running.set()
        self.errors = []
        self.schemas = KnownSchemas()
        self.task_count = 0

    async def submit(self, task):
        self.task_count += 1
        await self.is_running.wait()
        if self.errors:
            raise self.errors.pop()
        return run_task(self.schemas, task)

    async def close(self):
        pass


@pytest.fixture
def worker():
    return HeldWorker()


@pytest.fixture
async def node(tmp_path, worker):
    node = BrokerNode(FakeMetadata(), tmp_path, policy_workers=worker)
    await node.start()
    change_catalog(node, policies=[{"policy": SECRETS} | CURRENT, {"policy": HEALTH} | CURRENT])
    yield node
    await node.stop()


def change_catalog(node, **items):
    image = node.metadata.image
    change = ChangeCatalog(revision=image.catalog.revision + 1, **items)
    node.metadata.change(replace(image, catalog=image.catalog.changed(change)))


async def produce(node, topic_id, *values, **fields):
    [response] = [
        one
        async for one in node.stub.Produce([produce_request(topic_id, batch_of(*values, **fields))])
    ]
    return response.results[0]


async def stored(node, topic_id):
    call = node.stub.Fetch(
        [pb.FetchRequest(positions=[{"topic_id": topic_id}], credit_bytes=1 << 20)]
    )
    [partition] = (await call.read()).partitions
    call.cancel()
    frames = pb.FetchedPartition(batches=partition.batches).SerializeToString()
    return [(offset, record.value) for offset, record in read_by_sdk(frames)]


def counted(node, policy):
    return node.scrape("millstream_policy_records_total", policy=policy)


async def test_a_retry_is_recognized_and_not_counted_even_if_its_whole_batch_was_dropped(node):
    topic_id = await node.lead("logs")
    batches = {0: [b"healthz", b"healthz"], 2: [b"to ann@example.org", b"healthz"], 4: [b"last"]}
    for _ in range(2):
        for sequence, values in batches.items():
            result = await produce(node, topic_id, *values, producer_id=7, base_sequence=sequence)
            assert (result.message, result.base_offset) == ("", sequence)
    assert await stored(node, topic_id) == [(2, b"to MASKED-pii"), (4, b"last")]
    assert (counted(node, "health"), counted(node, "pii")) == (3, 1)
    assert node.scrape("millstream_policy_bytes_total", policy="health") == 21


async def test_a_batch_without_its_required_schema_is_rejected_and_not_counted(node):
    topic_id = await node.lead("logs", value_schema_required="true")
    result = await produce(node, topic_id, b"healthz", b"ann@example.org")
    assert "value.schema.required" in result.message
    assert result.rejected_records == [0, 1]
    assert not counted(node, "health")


async def test_appends_keep_their_order_when_the_policies_are_deleted(node, worker):
    topic_id, other_id = await node.lead("logs"), await node.lead("orders")
    worker.is_running.clear()
    first = asyncio.create_task(produce(node, topic_id, b"ann@example.org"))
    await until(lambda: node.replica("logs").rewriting == 1)
    assert not (await produce(node, other_id, b"healthz")).error
    change_catalog(node, removed_policies=["pii", "health"])
    second = asyncio.create_task(produce(node, topic_id, b"bo@example.org"))
    await until(lambda: node.replica("logs").rewriting == 2)
    worker.is_running.set()
    await asyncio.gather(first, second)
    assert await stored(node, topic_id) == [(0, b"MASKED-pii"), (1, b"bo@example.org")]


async def test_concurrent_senders_share_a_task(node, worker, monkeypatch):
    """An escape may hide a secret, so each line needs the worker."""
    monkeypatch.setattr(append_queue, "_LINGER_S", 3600)
    topic_id = await node.lead("logs")
    worker.is_running.clear()
    sent = [asyncio.create_task(produce(node, topic_id, b"first%20"))]
    await until(lambda: worker.task_count == 1)
    sent.append(asyncio.create_task(produce(node, topic_id, b"second%20")))
    await until(lambda: node.replica("logs").rewriting == 2)
    worker.is_running.set()
    await sent[0]
    await asyncio.gather(sent[1], produce(node, topic_id, b"third%20"))
    assert worker.task_count == 2
    assert await stored(node, topic_id) == list(enumerate([b"first%20", b"second%20", b"third%20"]))


@pytest.mark.parametrize(("errors", "is_changed"), [(0, False), (1, False), (0, True)])
async def test_retries_share_the_result_of_a_slow_task_unless_it_failed_or_is_outdated(
    node, worker, monkeypatch, errors, is_changed
):
    monkeypatch.setattr(append_queue, "_SLOW_TASK_S", 0)
    monkeypatch.setattr(append_queue, "_TASK_BYTES_MAX", 1)
    topic_id = await node.lead("logs")
    worker.is_running.clear()
    worker.errors = [ServiceError(Reason.UNAVAILABLE, "the worker died")] * errors
    sent = []
    for value, producer_id in (b"ann", 7), (b"ann", 7), (b"bo", 8), (b"ann", 7):
        call = produce(node, topic_id, value + b"@example.org", producer_id=producer_id)
        sent.append(asyncio.create_task(call))
        await until(lambda: worker.task_count and node.replica("logs").rewriting == len(sent))
        if is_changed and len(sent) == 1:
            change_catalog(node, removed_policies=["health"])
    worker.is_running.set()
    results = await asyncio.gather(*sent)
    assert [(each.message, each.base_offset) for each in results[1:]] == [("", 0), ("", 1), ("", 0)]
    assert worker.task_count == 2 + errors + is_changed
    assert await stored(node, topic_id) == [(0, b"MASKED-pii"), (1, b"MASKED-pii")]
    assert counted(node, "pii") == 2


async def test_other_topics_and_skipped_compacted_topics_never_reach_the_worker(node, worker):
    for topic_id in (await node.lead("orders"), await node.lead("logs", cleanup_policy="compact")):
        name = node.metadata.image.topics[topic_id].name
        record = {"key": b"k", "value": b"healthz ann@example.org"}
        await node.stub.Publish(pb.PublishRequest(topic=name, records=[record]))
        assert await stored(node, topic_id) == [(0, record["value"])]
    assert not worker.task_count


async def test_a_write_is_rejected_for_a_retry_if_the_worker_fails(node, worker):
    topic_id = await node.lead("logs")
    worker.errors.append(ServiceError(Reason.INTERNAL, "the worker has exited"))
    assert (await produce(node, topic_id, b"ann@example.org")).error == reason("UNAVAILABLE")
    assert node.scrape("millstream_policy_failed_appends_total") == 1
    await produce(node, topic_id, b"ann@example.org")
    assert await stored(node, topic_id) == [(0, b"MASKED-pii")]


async def test_appends_and_long_lines_have_the_same_time_limit(node, worker, monkeypatch):
    monkeypatch.setattr(rewriter, "_TASK_TIMEOUT_S", 0)
    topic_id = await node.lead("logs")
    worker.is_running.clear()
    result = await produce(node, topic_id, b"ann@example.org")
    with pytest.raises(ServiceError, match="took more than 0 seconds") as caught:
        await node.app.policies.apply_to_line(topic_id, WholeLine(None, b"ann@example.org", []))
    assert (result.error, result.message) == (reason("UNAVAILABLE"), caught.value.message)
    assert caught.value.reason is Reason.UNAVAILABLE
    assert await stored(node, topic_id) == []


async def test_a_broker_that_loses_the_partition_during_the_wait_stores_nothing(node, worker):
    topic_id = await node.lead("logs")
    worker.is_running.clear()
    waiting = asyncio.create_task(produce(node, topic_id, b"ann@example.org"))
    await until(lambda: node.replica("logs").rewriting == 1)
    node.metadata.change_partition("logs", 0, leader_id=None, leader_epoch=2)
    await until(lambda: node.replica("logs").state.role is not Role.LEADING)
    worker.is_running.set()
    assert (await waiting).error
    assert counted(node, "pii") is None


async def test_a_harmless_append_skips_the_worker_but_overtakes_no_other_append(node, worker):
    topic_id = await node.lead("logs")
    worker.is_running.clear()
    assert not (await produce(node, topic_id, b"first")).error
    sent = []
    for value in (b"ann@example.org", b"last"):
        sent.append(asyncio.create_task(produce(node, topic_id, value)))
        await until(lambda: node.replica("logs").rewriting == len(sent))
    worker.is_running.set()
    await asyncio.gather(*sent)
    assert await stored(node, topic_id) == list(enumerate([b"first", b"MASKED-pii", b"last"]))


async def test_a_changed_policy_applies_to_lines_that_were_harmless_before(node):
    topic_id = await node.lead("logs")
    await produce(node, topic_id, b"pin=12")
    change_catalog(node, policies=[{"policy": SECRETS | {"mask": {"fields": ["pin"]}}}])
    await produce(node, topic_id, b"pin=12")
    assert await stored(node, topic_id) == [(0, b"pin=12"), (1, b"pin=MASKED-pii")]


@pytest.mark.parametrize(
    ("metadata", "dropped"),
    [
        ({}, 1),
        ({CHECKED_LINES: "1"}, 1),
        ({CLIENT: "ipv4:127.0.0.1:1", CHECKED_LINES: "1"}, 0),
        ({CLIENT: "ipv4:127.0.0.1:1", CHECKED_LINES: "0"}, 1),
        ({CLIENT: "ipv4:127.0.0.1:1"}, 1),
    ],
)
async def test_only_a_forwarding_broker_can_mark_pieces_as_checked(node, metadata, dropped):
    topic_id = await node.lead("logs")
    payload = encode_records([b"healthz"], None, None, [[("split_line", b"0000456789abcdef")]])
    batch = build_batch(payload, record_count=1, base_timestamp_ms=1, max_timestamp_ms=1)
    call = node.stub.Produce([produce_request(topic_id, batch)], metadata=tuple(metadata.items()))
    [[result]] = [response.results async for response in call]
    assert (result.error, result.dropped_records) == (0, dropped)


async def test_a_drop_that_predates_schemas_pauses_from_the_first_one_until_confirmed(
    node,
):
    topic_id = await node.lead("logs")
    change_catalog(node, policies=[{"policy": HEALTH, "uses_own_values": True}])
    assert (await produce(node, topic_id, b"healthz")).dropped_records == 1
    events = Events()
    events.orders()
    node.metadata.change(replace(node.metadata.image, schemas=events.registry))
    await produce(node, topic_id, b"healthz ann@example.org")
    assert await stored(node, topic_id) == [(1, b"healthz MASKED-pii")]
    change_catalog(node, policies=[{"policy": HEALTH} | CURRENT])
    assert (await produce(node, topic_id, b"healthz")).dropped_records == 1


AVRO = b"\0\0\0\0\1\x16bo@shop.org\x88\x0e"


async def test_a_batch_with_binary_secrets_is_rejected_with_their_indexes(node):
    topic_id = await node.lead("logs")
    result = await produce(node, topic_id, b"ann@example.org", AVRO, b"text", AVRO, producer_id=7)
    assert (result.error, list(result.rejected_records)) == (reason("INVALID_REQUEST"), [1, 3])
    assert (result.retry, result.indeterminate) == (RETRY_ADVICE_NEVER, False)
    assert "the policy pii matches a binary" in result.message
    assert "shop" not in result.message
    assert node.scrape("millstream_policy_rejected_records_total", policy="pii") == 2
    assert counted(node, "pii") == 0
    assert (await produce(node, topic_id, b"next", producer_id=7)).base_offset == 0


async def test_only_the_next_batch_of_a_producer_is_rejected_and_never_a_duplicate(node):
    topic_id = await node.lead("logs")
    passing = SECRETS | {"mask": {"detectors": ["email"], "pass_binary": True}}
    change_catalog(node, policies=[{"policy": passing}])
    assert not (await produce(node, topic_id, AVRO, producer_id=7)).error
    assert node.scrape("millstream_policy_passed_records_total", policy="pii") == 1
    change_catalog(node, policies=[{"policy": SECRETS}])
    assert not (await produce(node, topic_id, AVRO, producer_id=7)).error
    later = await produce(node, topic_id, AVRO, producer_id=7, base_sequence=2)
    assert (later.error, later.rejected_records) == (reason("OUT_OF_ORDER_SEQUENCE"), [])
    assert not node.scrape("millstream_policy_rejected_records_total", policy="pii")
    assert await stored(node, topic_id) == [(0, AVRO)]


async def test_without_acknowledgements_the_other_records_of_the_batch_are_stored(node):
    topic_id = await node.lead("logs")
    request = produce_request(topic_id, batch_of(b"first", AVRO, b"last"))
    request.acks = pb.ACKS_NONE
    assert [response async for response in node.stub.Produce([request])] == []
    assert await stored(node, topic_id) == [(0, b"first"), (2, b"last")]
    assert node.scrape("millstream_policy_rejected_records_total", policy="pii") == 1


async def test_a_paused_sample_needs_no_worker_but_still_has_long_lines_checked(node, worker):
    topic_id = await node.lead("traces")
    sample = {"name": "few", "topics": ["traces"], "sample": {"kept_share": 1e-9}}
    change_catalog(node, policies=[{"policy": sample}])
    assert (await produce(node, topic_id, b"x" * 20_000)).dropped_records == 0
    assert worker.task_count == 0
    policies = node.app.policies
    assert topic_id in policies.topic_ids
    line = WholeLine(None, b"x" * 20_000, [("split_line", b"0123456789abcdef")])
    assert (await policies.apply_to_line(topic_id, line)).value == line.value
