"""The row of `QueryLoki`."""

from millstream.v1 import loki_query_service_pb2 as pb
from millstream_server.runtime.rpc.access import ANY_TOPIC, Operation, always
from millstream_server.runtime.rpc.account import REQUESTS, SEARCH_TIME
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.runtime.rpc.table import CallTable

PREFIX = "/loki/api/v1/"
_QUERY = MethodRow(
    "QueryLoki",
    lambda broker, request, caller: broker.query_loki(request, caller),
    Operation.READ,
    always(ANY_TOPIC),
    api="search",
    quotas=(REQUESTS, SEARCH_TIME),
    http_paths=(PREFIX,),
)
LOKI_QUERY_SERVICE = ServiceRows(pb.DESCRIPTOR.services_by_name["LokiQueryService"], _QUERY)
METHOD = LOKI_QUERY_SERVICE.path(_QUERY.method)


def register_unserved(table: CallTable) -> None:
    """Reject queries, unless a broker adds the service later."""
    message = "this node does not have the broker role: send the query to a broker"
    table.add_unserved(LOKI_QUERY_SERVICE.name, _QUERY, message)
