"""Records with schemas on a broker with a real log and real workers."""

import pytest
from msgspec.structs import replace

from millstream.record.schema_ids import prefix
from millstream.v1.erasure_service_pb2 import PlanErasureRequest
from millstream.v1.erasure_service_pb2_grpc import ErasureServiceStub
from millstream.v1.record_service_pb2 import DescribeRecordRequest
from millstream.v1.record_service_pb2_grpc import RecordServiceStub
from millstream_metadata.metadata_version import LATEST_VERSION
from millstream_server.search.gather import sealing_note
from tests.fakes.events import Events, order, text_of
from tests.unit.millstream_server.search.test_service import (
    KEPT,
    SMALL,
    call,
    lines,
    publish,
    search,
)
from tests.waiting import LIMIT_S

pytestmark = pytest.mark.slow


async def test_a_broker_decodes_records_for_searches_pages_and_erasures(
    start_broker, metadata, monkeypatch
):
    metadata.change(replace(metadata.image, metadata_version=LATEST_VERSION))
    node = await start_broker(config=SMALL)
    await node.lead("orders", **KEPT)
    events = Events()
    write = events.orders()
    items = [*map(write, map(order, range(300))), prefix(9) + b"\x01", write(order(0))[:-9]]
    await publish(node, lines(*items), "orders")

    hits, last = await search(node, ["orders"], query="id=7")
    assert not hits
    assert any(text.startswith("302 records could not") for text in last.progress.warnings)

    # The broker learns of the schema only when it catches up with the quorum.
    metadata.views[0].behind = metadata.image
    metadata.change(replace(metadata.image, schemas=events.registry))
    [hit], last = await search(node, ["orders"], query="id=7")
    assert hit.record.value == items[7]
    assert (hit.decoded_value.text.encode(), hit.is_event) == (text_of(order(7)), True)
    [warning] = last.progress.warnings
    assert warning.startswith("2 records could not be decoded")
    assert warning.endswith("`orders:0@300`: the schema 9 is not registered.")
    assert not last.progress.notes

    monkeypatch.setattr(sealing_note, "_LARGE_BYTES", 1000)
    _, last = await search(node, ["orders"], query="id=7")
    assert "alter-config orders --set seal.enable=true" in last.progress.notes[0]

    describe = RecordServiceStub(node.channel).DescribeRecord
    page = await describe(DescribeRecordRequest(topic="orders", offset=7), timeout=LIMIT_S)
    assert (page.decoded_value, page.is_event) == (hit.decoded_value, True)
    assert not page.HasField("decoded_key")
    page = await describe(DescribeRecordRequest(topic="orders", offset=300), timeout=LIMIT_S)
    assert (page.decoded_value.problem, page.is_event) == ("the schema 9 is not registered", False)

    request = PlanErasureRequest(topics=["orders"], query="id=7")
    responses = ErasureServiceStub(node.channel).PlanErasure(request, timeout=LIMIT_S)
    plan = [response async for response in responses][-1].plan
    assert plan.record_counts == {"orders": 1}
    assert plan.samples[0].record.value_text == hit.decoded_value.text
    assert any(text.startswith("2 of the records could not be decoded") for text in plan.warnings)

    tail = call(node, ["orders"], query="id=1001", follow=True)
    while not (await tail.read()).progress.following:
        pass
    await publish(node, lines(write(order(1000)), write(order(1001))), "orders")
    while not (hits := (await tail.read()).hits):
        pass
    assert [hit.decoded_value.text.encode() for hit in hits] == [text_of(order(1001))]
    tail.cancel()
