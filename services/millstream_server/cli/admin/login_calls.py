"""Calls `LoginService` with the SDK's connections, without first fetching the metadata."""

from dataclasses import replace

from google.protobuf.message import Message

from millstream._client.async_client import AsyncClient
from millstream._client.config import ClientConfig
from millstream._client.loop_thread import LoopThread
from millstream._client.methods import Method
from millstream.v1 import login_service_pb2 as pb

_SERVICE = "/millstream.v1.LoginService"
DESCRIBE_LOGIN = Method(
    f"{_SERVICE}/DescribeLogin", pb.DescribeLoginRequest, pb.DescribeLoginResponse
)
BEGIN_LOGIN = Method(f"{_SERVICE}/BeginLogin", pb.BeginLoginRequest, pb.BeginLoginResponse)
FINISH_LOGIN = Method(
    f"{_SERVICE}/FinishLogin", pb.FinishLoginRequest, pb.FinishLoginResponse, idempotent=False
)
END_SESSION = Method(f"{_SERVICE}/EndSession", pb.EndSessionRequest, pb.EndSessionResponse)


def call[Request: Message, Response: Message](
    config: ClientConfig, method: Method[Request, Response], request: Request
) -> Response:
    """Make one call. A person is waiting, so it fails once every broker has been tried. Raises
    MillstreamError."""
    client = AsyncClient(replace(config, retries=len(config.bootstrap_servers)))

    async def open_client() -> None:
        client.open()

    thread = LoopThread()
    thread.begin(open_client())
    try:
        if not method.idempotent:  # It gets one attempt, so first move on to a live broker.
            thread.run(client.call(DESCRIBE_LOGIN, pb.DescribeLoginRequest()))
        return thread.run(client.call(method, request))
    finally:
        thread.end(client.close())
