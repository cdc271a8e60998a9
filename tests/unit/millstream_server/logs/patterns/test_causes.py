"""A failure that passes through several services is one problem, which is named after its origin.

In ``incidents/services.json``, FastAPI calls Django, which calls Flask. In the case ``raised``,
Flask has a bug, and each caller uses ``raise_for_status``. In ``returned``, Flask returns 500. In
``refund`` and ``restock``, FastAPI directly calls Django or Flask, which returns 500.
"""

import json
from datetime import datetime
from pathlib import Path

import pytest

from millstream_server.logs.patterns.causes import TraceError, causes_among, is_message
from millstream_server.logs.patterns.signatures import Signature, signature_of
from tests.unit.millstream_server.logs.patterns.test_signatures import line_of

BUG = "UnicodeDecodeError @ count (fl.py)"
IN_SHOP = "requests.exceptions.HTTPError [5xx] @ raise_for_status (models.py) @ cart (dj.py)"
IN_API = "requests.exceptions.HTTPError [5xx] @ raise_for_status (models.py) @ show_order (api.py)"
#: A case, the services whose records are missing, and the problem.
CHAINS = [
    ("raised", (), BUG),
    ("raised", ("stock",), IN_SHOP),
    ("raised", ("stock", "shop"), IN_API),
    ("returned", (), "GET /stock/<int:order>"),
    ("returned", ("stock",), "GET cart/<int:order>"),
    ("refund", (), "GET refund/<int:order>"),
    ("restock", (), "GET /restock/<int:order>"),
]


def chain_of(case, missing=()):
    """Return the records of a case, each after the milliseconds since the first one."""
    values = json.loads((Path(__file__).parent / "incidents/services.json").read_text())[case]
    times_ms = [round(datetime.fromisoformat(each["time"]).timestamp() * 1000) for each in values]
    return [
        (time_ms - times_ms[0], value)
        for time_ms, value in zip(times_ms, values, strict=True)
        if value["service"] not in missing
    ]


def causes_of(*texts):
    errors = [TraceError(Signature("ERROR", text), at) for at, text in enumerate(texts)]
    causes = causes_among(errors)
    return [causes[error.pattern].text for error in errors]


def reported(heading):
    """Return the signature of an exception that a client library has raised."""
    trace = f"{heading}\n    at check (/app/client.js:1:2)"
    if not heading.startswith(("Axios", "HTTP", "org.", "feign.", "io.", "Grpc.", "System.")):
        trace = f'Traceback (most recent call last):\n  File "/app/a.py", line 1, in f\n{heading}'
    return signature_of(line_of({"level": "error", "exception": trace}))


@pytest.mark.parametrize("form", ["{}", "Pay @ g < {}"])
@pytest.mark.parametrize(
    "heading",
    [
        "requests.exceptions.HTTPError: {0} Client Error: NOT FOUND for url: http://a:500/b/503",
        "urllib.error.HTTPError: HTTP Error {0}: INTERNAL SERVER ERROR",
        "httpx.HTTPStatusError: Server error '{0} Bad Gateway' for url 'http://a/404'",
        "aiohttp.client_exceptions.ClientResponseError: {0}, message='', url='http://a'",
        "grpc._channel._InactiveRpcError: <_InactiveRpcError of RPC that terminated with:\n"
        "\tstatus = StatusCode.{1}",
        "grpc._channel._MultiThreadedRendezvous: <_MultiThreadedRendezvous of RPC that terminated "
        "with:\n\tstatus = StatusCode.{1}",
        "grpc.aio._call.AioRpcError: <AioRpcError of RPC that terminated with:\n"
        "\tstatus = StatusCode.{1}",
        "AxiosError: Request failed with status code {0}",
        "HTTPError: Response code {0} (Bad Gateway)",
        "org.springframework.web.client.HttpServerErrorException$BadGateway: {0} : [no body]",
        "org.springframework.web.reactive.function.client.WebClientResponseException: {0} from GET",
        "feign.FeignException: [{0}] during [GET] to [http://a/b]",
        "io.grpc.StatusRuntimeException: {1}: order 404",
        'Grpc.Core.RpcException: Status(StatusCode="{2}", Detail="")',
        "System.Net.Http.HttpRequestException: Response status code does not indicate success: "
        "{0} (Bad Gateway).",
    ],
)
def test_only_the_exception_for_a_server_error_can_stem_from_another_bug(heading, form):
    failed = reported(heading.format(500, "UNKNOWN", "Unknown"))
    rejected = reported(heading.format(404, "NOT_FOUND", "NotFound"))
    assert failed == reported(heading.format(502, "DATA_LOSS", "DataLoss"))
    assert failed.former == rejected.former not in (failed, rejected)
    report, bug = form.format(failed.text), form.format(rejected.text)
    assert causes_of("GET", report, BUG) == [BUG] * 3
    assert causes_of("GET", report, IN_API) == [report] * 3
    assert causes_of(BUG, bug) == [BUG, bug]
    assert causes_of(report, bug) == [bug, bug]


@pytest.mark.parametrize(
    "heading",
    [
        "AxiosError: timeout of 500ms exceeded",
        "System.Net.Http.HttpRequestException: Connection refused (stock:500)",
    ],
)
def test_an_exception_without_a_status_is_a_problem_of_its_own(heading):
    text = reported(heading).text
    assert causes_of(BUG, text) == [BUG, text]


@pytest.mark.parametrize(
    "other",
    [
        "KeyError @ pay",
        "tornado.web.HTTPError @ get",
        "requests.exceptions.ConnectionError @ send @ pay",
        "AxiosError @ request < Error @ afterConnect",
    ],
)
def test_two_bugs_stay_two_problems_beside_the_exception_of_their_caller(other):
    assert causes_of(IN_API, BUG, other) == [BUG, BUG, other]


@pytest.mark.parametrize(
    ("text", "expected"),
    [("Bad Gateway: <*>", False), ("Bad Gateway: /cart", False), ("Bad Gateway: no stock", True)],
)
def test_djangos_line_for_a_response_is_not_a_programs_own_message(text, expected):
    assert is_message(TraceError(Signature("ERROR", text), 0)) == expected
