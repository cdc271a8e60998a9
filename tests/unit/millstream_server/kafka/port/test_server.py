"""Order and limits on the Kafka port, with handlers that the tests drive."""

import asyncio
import contextlib
import dataclasses
import ssl
import struct
from datetime import timedelta
from random import Random

import pytest
import trustme
from kio.schema.api_versions.v3 import ApiVersionsRequest
from kio.schema.describe_configs.v1.request import DescribeConfigsRequest, DescribeConfigsResource
from kio.schema.errors import ErrorCode
from kio.schema.produce.v7 import ProduceRequest
from kio.schema.sasl_handshake.v1 import SaslHandshakeRequest
from kio.schema.sync_group.v0 import SyncGroupRequest
from kio.schema.sync_group.v0.request import SyncGroupRequestAssignment
from msgspec import structs
from structlog.testing import capture_logs

from millstream_server.kafka.port.exchange import DirectRoute, by_tasks
from millstream_server.kafka.port.frames import Frames
from millstream_server.kafka.port.limits import Limits
from millstream_server.kafka.port.routes import Routes
from millstream_server.kafka.port.server import KafkaServer
from millstream_server.kafka.protocol.denials import nothing_to_deny
from millstream_server.kafka.protocol.messages import (
    describe_configs,
    list_groups,
    produce,
    sync_group,
)
from millstream_server.kafka.protocol.route import Route
from millstream_server.runtime.rpc.access import Operation, always
from millstream_server.runtime.transport.time_budget import TimeBudget
from tests.fakes.kafka_client import KafkaClient, decoded_response, encoded_request
from tests.fakes.time_budget import ManualBudget
from tests.waiting import until

_MIB = 1024 * 1024
_VERSIONS = ApiVersionsRequest(client_software_name="test", client_software_version="1")
_HELD = SyncGroupRequest(group_id="g", generation_id=1, member_id="m", assignments=())


def framed(data):
    return struct.pack(">i", len(data)) + data


def bare(key, version):
    return framed(struct.pack(">hhih", key, version, 1, -1))


def held(*correlation_ids):
    return b"".join(framed(encoded_request(_HELD, number)) for number in correlation_ids)


class Port:
    """A Kafka port on which SyncGroup waits in ``exchanges`` for the test's response, and
    ListGroups has a bug."""

    def __init__(self, tls=None, budget=None, **limits):
        self.reasons, self.exchanges, self.writers = [], [], []
        self.server = KafkaServer(
            "127.0.0.1:0",
            structs.replace(Limits(_MIB, 100, 600_000), **limits),
            budget or TimeBudget(),
            tls=tls,
            on_refused=lambda _, reason: self.reasons.append(reason),
        )
        routes = [
            DirectRoute(one.API, lambda: self._hold, Operation.NONE, always(), nothing_to_deny)
            for one in (sync_group, produce, describe_configs)
        ]
        self.server.start(
            [
                *routes,
                by_tasks(
                    Route(list_groups.API, self._fail, Operation.NONE, always(), nothing_to_deny)
                ),
            ]
        )

    def _hold(self, _, exchange):
        self.exchanges.append(exchange)

    async def _fail(self, *_):
        raise KeyError("a bug")

    async def send(self, data):
        """Send on a new connection, and return its reader."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.server.port)
        self.writers.append(writer)
        writer.write(data)
        return reader

    async def begun(self, count):
        """Return the exchanges, once there are this many and the port has then served another
        client."""
        await until(lambda: len(self.exchanges) >= count)
        await response(await self.send(bare(18, 0)), 18, 0)
        assert len(self.exchanges) == count
        return self.exchanges


@pytest.fixture
async def open_port():
    ports = []
    yield lambda **limits: ports.append(Port(**limits)) or ports[-1]
    for port in ports:
        await port.server.stop(0)
        for writer in port.writers:
            writer.close()
        assert port.server.held_bytes == 0


async def response(reader, key=14, version=0):
    size = int.from_bytes(await reader.readexactly(4))
    return decoded_response(await reader.readexactly(size), key, version)


async def closed(reader):
    with contextlib.suppress(ConnectionError):
        return await reader.read() == b""
    return True


def answer(exchange, size=0):
    exchange.answer(sync_group.SyncGroupResponse(assignment=bytes(size)))


@pytest.mark.parametrize("ending", ["abort", "shut_down"])
async def test_a_response_is_written_although_its_connection_closes_at_once(open_port, ending):
    port = open_port()
    reader = await port.send(held(1))
    (exchange,) = await port.begun(1)
    answer(exchange)
    getattr(exchange.connection, ending)()
    await response(reader)
    assert await closed(reader)


@pytest.mark.parametrize("seed", range(5))
def test_requests_come_out_whole_however_their_bytes_arrive(seed):
    random = Random(seed)
    requests = [random.randbytes(random.choice((10, 11, 500, 5000))) for _ in range(50)]
    data, frames, found = b"".join(map(framed, requests)), Frames(5000), []
    while data:
        size = random.choice((1, 3, 100, 2000, 9000))
        frames.feed(data[:size])
        data = data[size:]
        while frames.has_request:
            key = frames.next_key()
            found.append(bytes(frames.take_request()))
            assert key == int.from_bytes(found[-1][:2])
    assert (found, frames.held_bytes) == (requests, 0)


async def test_versions_are_those_of_the_routes_and_produce_is_offered_from_zero(open_port):
    _, found = await response(await open_port().send(framed(encoded_request(_VERSIONS))), 18, 3)
    offered = {one.api_key: (one.min_version, one.max_version) for one in found.api_keys}
    assert offered == {
        0: (0, 13),
        14: (0, 5),
        16: (0, 5),
        17: (0, 1),
        18: (0, 4),
        32: (1, 4),
        36: (0, 2),
    }


async def test_a_newer_client_is_told_the_versions_in_the_oldest_form_and_can_go_on(open_port):
    reader = await open_port().send(bare(18, 99) + bare(18, 0))
    (_, first), (_, second) = await response(reader, 18), await response(reader, 18)
    assert (first.error_code, second.error_code) == (ErrorCode.unsupported_version, ErrorCode.none)
    assert first.api_keys == second.api_keys


async def test_sasl_gets_its_own_error_and_a_line_in_the_log(open_port):
    port = open_port()
    reader = await port.send(framed(encoded_request(SaslHandshakeRequest(mechanism="PLAIN"))))
    assert (await response(reader, 17, 1))[1].error_code == ErrorCode.unsupported_sasl_mechanism
    assert await closed(reader)
    assert port.reasons == ["authentication.mode is off: set security.protocol to PLAINTEXT or SSL"]


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"PRI * HTTP/2.0\r\n", "the client speaks gRPC or HTTP"),
        (b"\x16\x03\x01\x02\x00", "the client speaks TLS"),
        (struct.pack(">i", _MIB + 1), "exceeds kafka.request.max.bytes=1048576"),
        (struct.pack(">i", -5), "a request cannot have -5 bytes"),
        (framed(b""), "a request cannot have 0 bytes"),
        (bare(38, 0), "the request CreateDelegationToken is not supported"),
        (bare(999, 0), "the request 999 is not supported"),
        (bare(0, 2), "version 2 of Produce is not supported, only 3 to 13"),
        (bare(14, 0), "the SyncGroup request of version 0 is malformed: it is truncated"),
    ],
)
async def test_what_is_no_request_closes_its_connection_with_the_reason(open_port, data, reason):
    port = open_port()
    assert await closed(await port.send(data))
    [logged] = port.reasons
    assert reason in logged


async def test_requests_before_a_malformed_one_are_still_answered(open_port):
    port = open_port()
    reader = await port.send(held(1) + framed(b""))
    answer(*await port.begun(1))
    assert (await response(reader))[0] == 1
    assert await closed(reader)


async def test_a_request_waits_for_the_one_before_it_and_responses_keep_their_order(open_port):
    port = open_port()
    reader = await port.send(held(1, 2, 3))
    [first] = await port.begun(1)
    first.connection.let_next_begin(first)
    answer((await port.begun(2))[1])
    answer(first)
    answer((await port.begun(3))[2])
    assert [(await response(reader))[0] for _ in range(3)] == [1, 2, 3]


async def test_only_so_many_requests_are_unanswered(open_port):
    port = open_port(unanswered_max=2)
    await port.send(held(1, 2, 3))
    for count in (1, 2):
        last = (await port.begun(count))[-1]
        last.connection.let_next_begin(last)
    answer((await port.begun(2))[0])
    assert await port.begun(3)


async def test_thousands_of_requests_at_once_are_all_answered(open_port):
    reader = await open_port().send(3000 * bare(18, 0))
    assert {(await response(reader, 18))[0] for _ in range(3000)} == {1}


async def test_a_handler_hears_that_its_client_is_gone(open_port):
    port, gone = open_port(), asyncio.Event()
    await port.send(held(1))
    [exchange] = await port.begun(1)
    exchange.on_abandoned = gone.set
    port.writers[0].close()
    assert await gone.wait()
    answer(exchange)


async def test_with_tls_requests_that_arrived_are_served_after_their_client_left(open_port):
    authority = trustme.CA()
    server, client = (
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER),
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT),
    )
    server.num_tickets = 0  # a client that closes with unread bytes resets its connection
    authority.issue_cert("127.0.0.1").configure_cert(server)
    authority.configure_trust(client)
    port = open_port(tls=lambda: server)

    def send_and_leave():
        with KafkaClient(f"127.0.0.1:{port.server.port}", tls=client) as sender:
            sender.socket.sendall(held(*range(1_000)))

    await asyncio.to_thread(send_and_leave)
    for _ in range(1_000):
        await until(lambda: port.exchanges)
        port.exchanges.pop().answer(None)
    await until(lambda: not port.server.connection_count)
    assert not port.reasons


async def test_a_bug_ends_one_connection_and_is_logged(open_port):
    port = open_port()
    with capture_logs() as lines:
        assert await closed(await port.send(bare(16, 0)))
    assert [(line["event"], line["request"]) for line in lines] == [
        ("a Kafka request failed", "ListGroups")
    ]
    await port.begun(0)


async def test_a_connection_too_many_is_closed(open_port):
    port = open_port(connections_max=1)
    await response(await port.send(bare(18, 0)), 18)
    assert await closed(await port.send(b""))
    assert port.reasons == ["kafka.max.connections=1 is reached"]


async def test_an_idle_connection_is_closed_but_not_one_that_waits_for_us(open_port):
    port = open_port(idle_ms_max=200)
    waiting = await port.send(held(1))
    await until(lambda: port.exchanges)
    assert await closed(await port.send(b""))
    answer(port.exchanges[0])
    assert (await response(waiting))[0] == 1


async def test_half_a_request_is_not_kept_for_long(open_port):
    port = open_port(stall_ms_max=50)
    assert await closed(await port.send(held(1)[:-1]))
    assert port.reasons == ["the rest of a request did not arrive within 50 ms"]


async def test_a_slow_reader_holds_up_its_own_requests_until_it_reads(open_port):
    port = open_port()
    reader = await port.send(held(1, 2))
    answer((await port.begun(1))[0], 32 * _MIB)
    await port.begun(1)
    assert len((await response(reader))[1].assignment) == 32 * _MIB
    await port.begun(2)


async def test_a_client_that_reads_nothing_is_closed(open_port):
    port = open_port(stall_ms_max=50)
    await port.send(held(1))
    answer((await port.begun(1))[0], 32 * _MIB)
    await until(lambda: port.reasons)
    assert port.reasons == ["the client has not read its responses for 50 ms"]


async def test_without_memory_the_connection_that_holds_the_most_is_closed(open_port):
    port = open_port(held_bytes_max=10_000)
    greedy = await port.send(framed(bytes(20_000))[:9_990])
    await until(lambda: port.server.held_bytes > 9_980)
    assignment = SyncGroupRequestAssignment(member_id="m", assignment=bytes(2_000))
    request = dataclasses.replace(_HELD, assignments=(assignment,))
    modest = await port.send(framed(encoded_request(request, 1)))
    assert await closed(greedy)
    answer(*await port.begun(1))
    assert (await response(modest))[0] == 1
    assert "this connection holds the most" in port.reasons[0]


async def test_a_port_that_stops_answers_what_has_begun(open_port):
    port = open_port()
    reader = await port.send(held(1, 2))
    [exchange] = await port.begun(1)
    exchange.on_next_waiting = lambda: answer(exchange)
    await port.server.stop(60)
    assert (await response(reader))[0] == 1
    assert await closed(reader)


def produced(count, acks=-1):
    request = ProduceRequest(acks=acks, timeout=timedelta(seconds=30), topic_data=())
    return b"".join(framed(encoded_request(request, number)) for number in range(count))


async def test_a_server_that_is_behind_leaves_requests_in_the_socket(open_port):
    port = open_port()
    await port.send(held(1) * 20_000)
    await port.begun(1)
    assert port.server.held_bytes < 40_000


@pytest.mark.parametrize(("count", "reading"), [(1, True), (2, False)])
async def test_a_server_that_is_behind_pauses_only_for_several_requests(open_port, count, reading):
    budget = ManualBudget()
    port = open_port(budget=budget)
    await port.send(held(1))
    [exchange] = await port.begun(1)
    connection, data = exchange.connection, held(2) * count
    budget.fall_behind()
    connection.get_buffer(-1)[: len(data)] = data
    connection.buffer_updated(len(data))
    assert connection._transport.is_reading() == reading


async def test_a_single_request_goes_before_a_backlog_while_the_server_is_behind(open_port):
    budget = ManualBudget()
    port = open_port(budget=budget)
    for count in (1, 2):
        await port.send(produced(1))
        await port.begun(count)
    busy, light = (exchange.connection for exchange in port.exchanges)
    for exchange in port.exchanges:
        exchange.answer(produce.ProduceResponse())
    await port.begun(2)
    budget.fall_behind()
    for connection, data in ((busy, produced(100)), (light, produced(1))):
        connection.get_buffer(-1)[: len(data)] = data
        connection.buffer_updated(len(data))
    assert [exchange.connection for exchange in (await port.begun(4))[2:]] == [light, busy]


async def test_a_heartbeat_does_not_wait_for_busy_clients(open_port):
    budget = ManualBudget()
    port = open_port(budget=budget)
    member = await port.send(held(1))
    answer(*await port.begun(1))
    await response(member)
    stop = budget.keep_busy(10_000)  # each of them is due before any other ordinary client
    port.writers[0].write(held(2))
    await until(lambda: len(port.exchanges) == 2)
    assert budget.now_s < 10
    stop()


async def test_a_producer_with_a_deep_queue_gets_all_begun_responses_and_is_then_closed(open_port):
    port = open_port(backlog_ms_max=100)
    reader = await port.send(produced(20_000))
    await until(lambda: port.reasons)
    assert "will send the unanswered ones again" in port.reasons[0]
    [exchange] = port.exchanges
    exchange.answer(produce.ProduceResponse())
    assert (await response(reader, 0, 7))[0] == 0
    assert await reader.read() == b""  # an orderly close, not a reset
    assert len(port.exchanges) == 1


async def test_the_next_connection_of_a_closed_producer_begins_no_request_during_the_pause(
    open_port,
):
    port = open_port(backlog_ms_max=100, reconnect_pause_ms=600_000)
    reader = await port.send(produced(20_000))
    await until(lambda: port.reasons)
    port.exchanges.pop().answer(produce.ProduceResponse())
    await reader.read()
    await port.send(produced(100))
    await until(lambda: port.server.held_bytes)
    await asyncio.sleep(0.05)
    assert not port.exchanges


async def test_a_connection_is_served_when_the_reconnect_pause_is_over(open_port):
    port = open_port(reconnect_pause_ms=200)
    port.server.reconnect_pauses.begin("127.0.0.1", asyncio.get_running_loop().time())
    reader = await port.send(held(1))
    answer(*await port.begun(1))
    assert (await response(reader))[0] == 1


@pytest.mark.parametrize(("count", "acks"), [(20_000, 0), (5, -1)])
async def test_a_producer_without_acks_or_with_few_requests_is_never_closed(open_port, count, acks):
    port = open_port(backlog_ms_max=20)
    await port.send(produced(count, acks))
    await port.begun(1)
    await asyncio.sleep(0.2)
    assert not port.reasons


async def test_large_requests_that_exceed_the_memory_together_are_read_in_turn(open_port):
    port = open_port(held_bytes_max=8 * _MIB)
    assignment = SyncGroupRequestAssignment(member_id="m", assignment=bytes(900_000))
    large = framed(encoded_request(dataclasses.replace(_HELD, assignments=(assignment,))))
    readers = [await port.send(large) for _ in range(20)]
    for _ in readers:
        await until(lambda: port.exchanges)
        answer(port.exchanges.pop())
    assert [(await response(reader))[0] for reader in readers] == [1] * 20
    assert not port.reasons


async def test_a_request_that_is_read_on_a_thread_is_served_or_rejected_as_any_other(open_port):
    port = open_port()
    resource = DescribeConfigsResource(
        resource_type=2, resource_name="t", configuration_keys=("retention.ms",) * 15_000
    )
    data = encoded_request(DescribeConfigsRequest(resources=(resource,)), client_id="mirror")
    await port.send(framed(data))
    [exchange] = await port.begun(1)
    assert exchange.call.client_id == "mirror"
    assert await closed(await port.send(framed(data[:-10])))
    [reason] = port.reasons
    assert reason.startswith("the DescribeConfigs request of version 1 is malformed")


async def test_pipelined_requests_share_a_task_while_the_server_is_behind(open_port):
    budget, tasks = ManualBudget(), []

    async def list_no_groups(request, call):
        tasks.append(asyncio.current_task())
        if len(tasks) == 20:
            await asyncio.Event().wait()
        return list_groups.ListGroupsResponse()

    port = open_port(budget=budget)
    port.server.routes = Routes(
        [
            by_tasks(
                Route(list_groups.API, list_no_groups, Operation.NONE, always(), nothing_to_deny)
            )
        ]
    )
    stop = budget.keep_busy(5)
    reader = await port.send(
        b"".join(framed(struct.pack(">hhih", 16, 0, n, -1)) for n in range(20))
    )
    for number in range(19):
        frame = await reader.readexactly(int.from_bytes(await reader.readexactly(4)))
        assert int.from_bytes(frame[:4]) == number
    await until(lambda: len(tasks) == 20)
    [task] = set(tasks)
    port.writers[0].transport.abort()
    await until(task.cancelled)
    stop()
