"""Every kind of result has a collector."""

from importlib import import_module

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.search.scan.collectors import KINDS


def names_in(message, oneof):
    return {field.name for field in message.DESCRIPTOR.oneofs_by_name[oneof].fields}


def test_each_kind_of_a_request_has_a_row_that_names_its_collector():
    assert KINDS.keys() == names_in(pb.SearchSpanRequest, "kind")
    for kind in KINDS.values():
        assert callable(getattr(import_module(kind.module), kind.factory))


def test_each_result_has_the_name_of_its_kind():
    assert names_in(pb.SearchSpanResponse, "result") == KINDS.keys() - {"hits", "log_entries"}
