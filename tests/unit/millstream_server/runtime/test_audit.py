"""Every administrative call that changes something gets a line in the audit log."""

from collections.abc import AsyncIterator
from typing import Any

import grpc
import pytest
from google.protobuf import message_factory
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.descriptor_pb2 import MethodOptions
from prometheus_client import CollectorRegistry
from structlog.testing import capture_logs

from millstream.v1 import broker_service_pb2 as broker
from millstream.v1 import group_coordinator_service_pb2 as group
from millstream.v1 import metadata_service_pb2 as metadata
from millstream.v1.group_coordinator_service_pb2 import ResetOffsetsRequest
from millstream.v1.schema_service_pb2 import RegisterSchemaResponse
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.rpc.grpc_server import GrpcServer
from tests.fakes.services import PUBLIC_SERVICES, with_handlers
from tests.waiting import until

pytestmark = pytest.mark.slow

METHODS = {method.name: method for one in PUBLIC_SERVICES for method in one.descriptor.methods}
CHANGING = {
    name
    for name, method in METHODS.items()
    if method.GetOptions().idempotency_level != MethodOptions.NO_SIDE_EFFECTS
}
AUDITED = {name for one in PUBLIC_SERVICES for name, row in one.rows.items() if row.audit}
# Calls with side effects that are not administrative.
EVERYDAY = {
    "Produce",
    "Publish",
    "WriteLines",
    "PushStreams",
    "Session",
    "Receive",
    "Acknowledge",
    "CommitOffsets",
    "CommitTransactionOffsets",
    "OpenRequestSession",
    "AllocateProducerId",
    "InitTransactions",
    "EndTransaction",
    "RenewCut",
    "BeginLogin",
    # Its handler logs only the logins that succeed, because it needs no credentials.
    "FinishLogin",
    # These have side effects only if auto.create.topics.enable is set.
    "DescribeTopics",
    "FindCoordinator",
}
ORDERS = b"o" * 16


class Port:
    """A node's port whose methods return what the test chooses."""

    def __init__(self) -> None:
        self.answers: dict[str, Any] = {}
        self.server = GrpcServer(
            "127.0.0.1:0",
            CollectorRegistry(),
            reflection=False,
            topic_names=lambda topic_id: {ORDERS: "orders"}.get(topic_id, topic_id.hex()),
        )
        for service in PUBLIC_SERVICES:
            self.server.table.add(with_handlers(service, self._handler), None)
        self.channel = grpc.aio.insecure_channel(f"127.0.0.1:{self.server.port}")

    def _handler(self, method: MethodDescriptor) -> Any:
        async def answer(_: None, request: Any, caller: Any) -> Any:
            wanted = self.answers.get(method.name)
            if isinstance(wanted, ServiceError):
                raise wanted
            return wanted or message_factory.GetMessageClass(method.output_type)()

        return answer

    async def lines(
        self, name: str, request: Any = None, *, waits: bool = True, **more: Any
    ) -> list[dict[str, Any]]:
        """The lines that a call writes to the audit log."""
        path = f"/{METHODS[name].containing_service.full_name}/{name}"
        data = request.SerializeToString() if request is not None else b""
        with capture_logs() as lines:
            try:
                await self.channel.unary_unary(path)(data, timeout=10, **more)
            except grpc.RpcError:
                assert isinstance(self.answers.get(name), ServiceError)
                if waits:  # the client receives its response just before the line is written
                    await until(lambda: bool(lines))
        return [dict(line) for line in lines if line["event"] == "audit"]


@pytest.fixture
async def port() -> AsyncIterator[Port]:
    made = Port()
    await made.server.start()
    yield made
    await made.channel.close()
    await made.server.stop(0)


def test_every_call_with_side_effects_is_audited_or_listed_as_everyday() -> None:
    assert AUDITED | EVERYDAY == CHANGING
    assert not AUDITED & EVERYDAY


@pytest.mark.parametrize("name", sorted(AUDITED))
async def test_each_is_one_line_done_or_refused(port: Port, name: str) -> None:
    port.answers["RegisterSchema"] = RegisterSchemaResponse(created=True)
    (line,) = await port.lines(name)
    assert (line["action"], line["result"], line["dry_run"]) == (name, "done", False)
    assert line["who"].startswith("ipv4:127.0.0.1:")
    port.answers[name] = ServiceError(Reason.INVALID_REQUEST, "not like this")
    (line,) = await port.lines(name)
    assert (line["result"], line["reason"]) == ("refused", "INVALID_REQUEST: not like this")
    port.answers[name] = ServiceError(Reason.QUORUM_UNAVAILABLE, "who knows")
    (line,) = await port.lines(name)
    assert line["result"] == "unknown"


async def test_topics_are_named_and_dry_runs_marked(port: Port) -> None:
    (line,) = await port.lines("DeleteTopic", metadata.DeleteTopicRequest(topic_id=ORDERS))
    assert line["topic"] == "orders"
    change = metadata.AlterConfigsRequest(
        topic="orders", set={"retention.ms": "1"}, unset=["segment.ms"], validate_only=True
    )
    (line,) = await port.lines("AlterConfigs", change)
    assert (line["topic"], line["dry_run"]) == ("orders", True)
    assert (line["configs"], line["configs_unset"]) == (["retention.ms=1"], ["segment.ms"])


async def test_the_preview_of_a_reset_has_no_line(port: Port) -> None:
    preview = ResetOffsetsRequest(group_id="g", validate_only=True)
    assert await port.lines("ResetOffsets", preview) == []


async def test_a_registration_that_changes_nothing_has_no_line(port: Port) -> None:
    port.answers["RegisterSchema"] = RegisterSchemaResponse(created=False)
    assert await port.lines("RegisterSchema") == []


async def test_partitions_are_named_with_what_was_refused(port: Port) -> None:
    request = metadata.AlterPartitionReassignmentsRequest(
        partitions=[
            metadata.PartitionReassignment(topic_id=ORDERS, partition=0, replica_ids=[4, 1]),
            metadata.PartitionReassignment(topic_id=ORDERS, partition=9),
        ]
    )
    results = [
        metadata.PartitionReassignmentResult(topic_id=ORDERS, partition=0),
        metadata.PartitionReassignmentResult(
            topic_id=ORDERS, partition=9, error=Reason.UNKNOWN_PARTITION.number
        ),
    ]
    answer = metadata.AlterPartitionReassignmentsResponse(results=results)
    port.answers["AlterPartitionReassignments"] = answer
    (line,) = await port.lines("AlterPartitionReassignments", request)
    assert line["partitions"] == ["orders-0 to 4,1", "orders-9 cancelled"]
    assert line["result"] == "partly refused"
    assert line["reason"].startswith("orders-9 UNKNOWN_PARTITION")
    del answer.results[0]
    (line,) = await port.lines("AlterPartitionReassignments", request)
    assert line["result"] == "refused"


async def test_many_partitions_make_a_bounded_line(port: Port) -> None:
    deletions = [broker.RecordDeletion(topic="t" * 9000, partition=n) for n in range(1000)]
    (line,) = await port.lines("DeleteRecords", broker.DeleteRecordsRequest(deletions=deletions))
    assert len(line["partitions"]) == 101
    assert line["partitions"][-1] == "and 900 more"
    assert len(str(line)) < 50_000


async def test_a_call_that_the_client_must_send_elsewhere_is_not_logged(port: Port) -> None:
    port.answers["DeleteGroup"] = ServiceError(Reason.NOT_COORDINATOR, "ask node 7")
    port.answers["DrainBroker"] = ServiceError(Reason.UNKNOWN_NODE, "there is no node 9")
    assert await port.lines("DeleteGroup", waits=False) == []
    (line,) = await port.lines("DrainBroker")
    assert line["action"] == "DrainBroker"


async def test_a_call_forwarded_by_another_node_is_not_logged_again(port: Port) -> None:
    request = broker.DeleteRecordsRequest(forwarded=True)
    assert len(await port.lines("DeleteRecords", request)) == 1, "any client can set this field"
    passed_on = [("millstream-client", "ipv4:127.0.0.1:9")]
    assert await port.lines("DeleteGroup", metadata=passed_on) == []


async def test_a_reset_says_where_it_went(port: Port) -> None:
    earliest, hour = broker.Position(earliest=True), broker.Position(time="-1h")
    request = group.ResetOffsetsRequest(group_id="g", to=earliest, topics=["orders", "carts"])
    (line,) = await port.lines("ResetOffsets", request)
    assert line["partitions"] == ["orders to earliest", "carts to earliest"]
    (line,) = await port.lines("ResetOffsets", group.ResetOffsetsRequest(group_id="g", to=hour))
    assert line["partitions"] == ["all committed offsets to time -1h"]


async def test_a_request_that_cannot_be_parsed_is_logged_as_refused(port: Port) -> None:
    with capture_logs() as lines:
        call = port.channel.unary_unary("/millstream.v1.MetadataService/DeleteTopic")(b"\xff")
        assert await call.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert [(line["action"], line["result"]) for line in lines] == [("DeleteTopic", "refused")]


async def test_a_plaintext_port_does_not_believe_the_principal_of_a_caller(port: Port) -> None:
    (line,) = await port.lines("DeleteGroup", metadata=[("millstream-principal-bin", b"admin")])
    assert line["who"].startswith("ipv4:127.0.0.1:")
