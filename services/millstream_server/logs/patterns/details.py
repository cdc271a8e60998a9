"""Finds the part of an exception's message that distinguishes two bugs with the same frames.

A client raises one exception for the statuses 404 and 500, so the *detail* is ``4xx`` or ``5xx``.
FastAPI validates data outside of the application's code, so the detail is the endpoint. Node.js
raises all of its own errors in one function, so the detail is their code.
"""

import re

from millstream_server.logs.fields.stack_traces.exceptions import ParsedException
from millstream_server.logs.fields.stack_traces.frame_folders import file_label

SERVER_ERROR = "5xx"
# The exceptions that clients raise for an error response. Other packages have an HTTPError that a
# server raises itself. Java has a nested class for each status.
_HTTP_EXCEPTION = re.compile(
    r"(?:requests\.exceptions\.|urllib\.error\.)?HTTPError|System\.Net\.Http\.HttpRequestException"
    r"|(?:[\w.]+\.)?(?:HTTPStatusError|ClientResponseError|AxiosError|HttpServerErrorException"
    r"|WebClientResponseException|FeignException)(?:\$\w+)?"
)
_HTTP_STATUS = re.compile(r"(?<![\w./:=-])([345])\d\d(?![\w/-]|\.\d)")
_GRPC_EXCEPTION = re.compile(
    r"grpc\.[\w.]*(?:RpcError|Rendezvous)|io\.grpc\.Status(?:Runtime)?Exception"
    r"|Grpc\.Core\.RpcException"
)
_GRPC_STATUS = re.compile(r'(?:StatusCode(?:\.|="?)|Status(?:Runtime)?Exception: )(\w++)')
# gRPC's documentation maps these codes to 5xx.
_GRPC_SERVER_ERROR = re.compile(
    r"UNKNOWN|INTERNAL|UNAVAILABLE|UNIMPLEMENTED|DATA_?LOSS|DEADLINE_?EXCEEDED", re.IGNORECASE
)
_ENDPOINT = re.compile(r'File "([^"\n]*+)", line \d++, in (\w++)\r?\n[ |]++[A-Z]++ /')
_NODE_FACTORY = "new NodeError "
_NODE_CODE = re.compile(r"Error \[(ERR_\w++)\]")


def detail_of(raised: ParsedException, trace: str) -> str:
    """Return the detail of an exception, or an empty text. Some messages have several lines, which
    only the whole stack trace has."""
    if _HTTP_EXCEPTION.fullmatch(raised.type) and (found := _HTTP_STATUS.search(raised.message)):
        return f"{found[1]}xx"
    if _GRPC_EXCEPTION.fullmatch(raised.type) and (codes := _GRPC_STATUS.findall(trace)):
        return SERVER_ERROR if all(map(_GRPC_SERVER_ERROR.fullmatch, codes)) else "4xx"
    if raised.type.startswith("fastapi.") and (found := _ENDPOINT.search(trace)):
        return f"{found[2]} ({file_label(found[1], is_application=True)})"
    if raised.frame.startswith(_NODE_FACTORY):
        return next(iter(_NODE_CODE.findall(trace)), "")
    return ""


def is_endpoint(detail: str) -> bool:
    """True for a detail that is a place in the code."""
    return detail.endswith(")")
