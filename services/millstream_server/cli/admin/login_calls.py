"""Calls `LoginService` with the SDK's connections, without first fetching the metadata."""

from dataclasses import replace

from google.protobuf.message import Message

from millstream import AdminConfig
from millstream.shared.rpc_method import Method
from millstream.shared.tooling.connection import connected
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
    config: AdminConfig, method: Method[Request, Response], request: Request
) -> Response:
    """Make one call. A person is waiting, so it fails once every broker has been tried. Raises
    MillstreamError."""
    config = replace(config, retries=len(config.bootstrap_servers))
    with connected(config, with_metadata=False) as cluster:
        if not method.idempotent:  # It gets one attempt, so first move on to a live broker.
            cluster.call(DESCRIBE_LOGIN, pb.DescribeLoginRequest())
        return cluster.call(method, request)
