"""The protocols over plain HTTP share one gRPC service, with a row each."""

from millstream_server.logs.ingestion.loki.receiver import LOKI_PUSH_SERVICE
from millstream_server.logs.ingestion.text.receiver import TEXT_UPLOAD_SERVICE
from millstream_server.runtime.rpc.table import CallTable


def test_protocols_that_share_a_service_add_their_rows_and_list_the_service_once() -> None:
    table = CallTable()
    table.add(TEXT_UPLOAD_SERVICE, None)
    table.add(LOKI_PUSH_SERVICE, None)
    assert table.services == ["millstream.v1.LineService"]
    assert table.method_at(b"POST", "/v1/lines") == "/millstream.v1.LineService/WriteLines"
    assert table.method_at(b"POST", "/loki/api/v1/push") == "/millstream.v1.LineService/PushStreams"
