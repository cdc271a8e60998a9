"""Both ends of gRPC's interoperability tests: the service, and the cases of a client.

"gRPC Interop Test Case Descriptions" of github.com/grpc/grpc say what they do.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import grpc
import pytest

S = grpc.StatusCode
P = grpc.protos("tests/conformance/interop.proto")
SERVICE = "grpc.testing.TestService"
REQUEST_BYTES = (27_182, 8, 1_828, 45_904)
RESPONSE_BYTES = (31_415, 9, 2_653, 58_979)
LARGE_REQUEST_BYTES, LARGE_RESPONSE_BYTES = 271_828, 314_159
INITIAL, TRAILING = "x-grpc-test-echo-initial", "x-grpc-test-echo-trailing-bin"
METADATA = ((INITIAL, "test_initial_metadata_value"), (TRAILING, b"\xab\xab\xab"))
MESSAGE = "\t\ntest with whitespace\r\nand Unicode BMP ☺ and non-BMP 😈\t\n"
Context = grpc.aio.ServicerContext


def payload(size: int) -> Any:
    return P.Payload(body=bytes(size))


# The service


async def _echo(request: Any, context: Context) -> None:
    """Do what a request says about metadata and the status."""
    sent = dict(context.invocation_metadata())
    if TRAILING in sent:
        context.set_trailing_metadata(((TRAILING, sent[TRAILING]),))
    if request.response_status.code:
        await context.abort(_CODES[request.response_status.code], request.response_status.message)


async def _echo_initial(context: Context) -> None:
    sent = dict(context.invocation_metadata())
    if INITIAL in sent:
        await context.send_initial_metadata(((INITIAL, sent[INITIAL]),))


async def _empty_call(request: Any, context: Context) -> Any:
    return request


async def _unary_call(request: Any, context: Context) -> Any:
    await _echo_initial(context)
    await _echo(request, context)
    return P.SimpleResponse(payload=payload(request.response_size))


async def _streaming_input_call(requests: AsyncIterator[Any], context: Context) -> Any:
    size = 0
    async for request in requests:
        size += len(request.payload.body)
    return P.StreamingInputCallResponse(aggregated_payload_size=size)


async def _streaming_output_call(request: Any, context: Context) -> AsyncIterator[Any]:
    for wanted in request.response_parameters:
        await asyncio.sleep(wanted.interval_us / 1e6)
        yield P.StreamingOutputCallResponse(payload=payload(wanted.size))


async def _full_duplex_call(requests: AsyncIterator[Any], context: Context) -> AsyncIterator[Any]:
    await _echo_initial(context)
    async for request in requests:
        await _echo(request, context)
        async for response in _streaming_output_call(request, context):
            yield response


_CODES = {code.value[0]: code for code in S}
# Method: kind, handler, request, response.
_METHODS: dict[str, tuple[str, Any, Any, Any]] = {
    "EmptyCall": ("unary_unary", _empty_call, P.Empty, P.Empty),
    "UnaryCall": ("unary_unary", _unary_call, P.SimpleRequest, P.SimpleResponse),
    "StreamingInputCall": (
        "stream_unary",
        _streaming_input_call,
        P.StreamingInputCallRequest,
        P.StreamingInputCallResponse,
    ),
    "StreamingOutputCall": (
        "unary_stream",
        _streaming_output_call,
        P.StreamingOutputCallRequest,
        P.StreamingOutputCallResponse,
    ),
    "FullDuplexCall": (
        "stream_stream",
        _full_duplex_call,
        P.StreamingOutputCallRequest,
        P.StreamingOutputCallResponse,
    ),
}


def service() -> grpc.GenericRpcHandler:
    """For ``add_generic_rpc_handlers``."""
    return grpc.method_handlers_generic_handler(
        SERVICE,
        {
            name: getattr(grpc, f"{kind}_rpc_method_handler")(
                handler, request.FromString, response.SerializeToString
            )
            for name, (kind, handler, request, response) in _METHODS.items()
        },
    )


# The cases of a client


def _method(channel: grpc.aio.Channel, name: str) -> Any:
    kind, _, request, response = _METHODS[name]
    return getattr(channel, kind)(
        f"/{SERVICE}/{name}", request.SerializeToString, response.FromString
    )


def _ask(request_bytes: int, response_bytes: int) -> Any:
    return P.StreamingOutputCallRequest(
        payload=payload(request_bytes),
        response_parameters=[P.ResponseParameters(size=response_bytes)],
    )


async def _fails(answer: Awaitable[Any], code: grpc.StatusCode) -> str:
    """The details of the error that an answer is."""
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await answer
    assert caught.value.code() is code
    return caught.value.details() or ""


async def empty_unary(channel: grpc.aio.Channel) -> None:
    assert await _method(channel, "EmptyCall")(P.Empty()) == P.Empty()


async def large_unary(channel: grpc.aio.Channel) -> None:
    request = P.SimpleRequest(
        response_size=LARGE_RESPONSE_BYTES, payload=payload(LARGE_REQUEST_BYTES)
    )
    response = await _method(channel, "UnaryCall")(request)
    assert response.payload.body == bytes(LARGE_RESPONSE_BYTES)


async def client_streaming(channel: grpc.aio.Channel) -> None:
    requests = [P.StreamingInputCallRequest(payload=payload(size)) for size in REQUEST_BYTES]
    response = await _method(channel, "StreamingInputCall")(iter(requests))
    assert response.aggregated_payload_size == sum(REQUEST_BYTES)


async def server_streaming(channel: grpc.aio.Channel) -> None:
    parameters = [P.ResponseParameters(size=size) for size in RESPONSE_BYTES]
    request = P.StreamingOutputCallRequest(response_parameters=parameters)
    answers = _method(channel, "StreamingOutputCall")(request)
    assert tuple([len(one.payload.body) async for one in answers]) == RESPONSE_BYTES


async def ping_pong(channel: grpc.aio.Channel) -> None:
    call = _method(channel, "FullDuplexCall")()
    for request_bytes, response_bytes in zip(REQUEST_BYTES, RESPONSE_BYTES, strict=True):
        await call.write(_ask(request_bytes, response_bytes))
        assert len((await call.read()).payload.body) == response_bytes
    await call.done_writing()
    assert await call.read() is grpc.aio.EOF
    assert await call.code() is S.OK


async def empty_stream(channel: grpc.aio.Channel) -> None:
    call = _method(channel, "FullDuplexCall")()
    await call.done_writing()
    assert await call.read() is grpc.aio.EOF
    assert await call.code() is S.OK


async def timeout_on_sleeping_server(channel: grpc.aio.Channel) -> None:
    call = _method(channel, "FullDuplexCall")(timeout=0.001)
    try:
        await call.write(_ask(27_182, 31_415))
        await call.read()
    except grpc.aio.AioRpcError, asyncio.InvalidStateError:
        pass
    assert await call.code() is S.DEADLINE_EXCEEDED


async def cancel_after_begin(channel: grpc.aio.Channel) -> None:
    call = _method(channel, "StreamingInputCall")()
    await call.wait_for_connection()
    call.cancel()
    assert await call.code() is S.CANCELLED


async def cancel_after_first_response(channel: grpc.aio.Channel) -> None:
    call = _method(channel, "FullDuplexCall")()
    await call.write(_ask(27_182, 31_415))
    assert len((await call.read()).payload.body) == 31_415
    call.cancel()
    assert await call.code() is S.CANCELLED


async def custom_metadata(channel: grpc.aio.Channel) -> None:
    unary = _method(channel, "UnaryCall")(
        P.SimpleRequest(response_size=1, payload=payload(1)), metadata=METADATA
    )
    await unary
    stream = _method(channel, "FullDuplexCall")(metadata=METADATA)
    await stream.write(_ask(1, 1))
    await stream.done_writing()
    assert [len(one.payload.body) async for one in stream] == [1]
    for call in (unary, stream):
        assert (await call.initial_metadata())[INITIAL] == METADATA[0][1]
        assert (await call.trailing_metadata())[TRAILING] == METADATA[1][1]


async def status_code_and_message(channel: grpc.aio.Channel) -> None:
    status = P.EchoStatus(code=2, message="test status message")
    request = P.SimpleRequest(response_status=status)
    assert await _fails(_method(channel, "UnaryCall")(request), S.UNKNOWN) == status.message
    call = _method(channel, "FullDuplexCall")()
    await call.write(P.StreamingOutputCallRequest(response_status=status))
    await call.done_writing()
    assert await _fails(call.read(), S.UNKNOWN) == status.message


async def special_status_message(channel: grpc.aio.Channel) -> None:
    request = P.SimpleRequest(response_status=P.EchoStatus(code=2, message=MESSAGE))
    assert await _fails(_method(channel, "UnaryCall")(request), S.UNKNOWN) == MESSAGE


async def unimplemented_method(channel: grpc.aio.Channel) -> None:
    await _fails(channel.unary_unary(f"/{SERVICE}/UnimplementedCall")(b""), S.UNIMPLEMENTED)


async def unimplemented_service(channel: grpc.aio.Channel) -> None:
    method = "/grpc.testing.UnimplementedService/UnimplementedCall"
    await _fails(channel.unary_unary(method)(b""), S.UNIMPLEMENTED)


CASES: dict[str, Callable[[grpc.aio.Channel], Awaitable[None]]] = {
    case.__name__: case
    for case in (
        empty_unary,
        large_unary,
        client_streaming,
        server_streaming,
        ping_pong,
        empty_stream,
        timeout_on_sleeping_server,
        cancel_after_begin,
        cancel_after_first_response,
        custom_metadata,
        status_code_and_message,
        special_status_message,
        unimplemented_method,
        unimplemented_service,
    )
}
