"""Brokers and leaders understand the bytes that version 0.4.0 sends, and send what it expects."""

import gzip
import json
from collections import defaultdict
from pathlib import Path

import pytest
from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorSet
from google.protobuf.json_format import MessageToDict
from msgspec import msgpack

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_protocol.v1.untyped_search_span_pb2 import UntypedSpanRequest, UntypedSpanResponse
from millstream_server.search.logql.calls import probing
from millstream_server.search.older_versions.messages_0_4 import ask_leader, serve_untyped
from millstream_server.search.standing.windows.model import SAMPLES_MAX
from tests.compatibility import scans

pytestmark = pytest.mark.slow

RECORDING = Path(scans.__file__).with_name("scans_0_4.json.gz")
RECORDED = json.loads(gzip.decompress(RECORDING.read_bytes()))
OLD_METADATA_VERSION = 9


def without_backticks(result):
    """Version 0.4.0 did not set the names in its warnings apart."""
    return json.loads(json.dumps(result).replace("`", ""))


def as_0_4_reads(form, data):
    """Return the content of a message, with the lists sorted whose order has no meaning."""
    message = form.FromString(data)
    if form is UntypedSpanResponse:
        message.probes.fields.sort()
        message.fields.fields.sort(key=lambda field: field.name)
    content = MessageToDict(message)
    for name in {"samples", "streams"} & content.keys():
        content[name] = msgpack.decode(getattr(message, name))
    if form is UntypedSpanRequest and message.standing:
        del content["untilMs"]  # An old broker read lines from the future in later scans.
    if form is UntypedSpanResponse:
        content["standing"] = list(map(merged_tallies, message.standing))
        content["remaining"] = joined_rest(message.remaining)
    size_bytes = message.ByteSize()
    message.DiscardUnknownFields()
    assert message.ByteSize() == size_bytes
    return content


def joined_rest(chunks):
    """A leader may divide the rest of a chunk anywhere. The recorded bounds are upper ones."""
    offsets = [offset for chunk in chunks for offset in range(chunk.start_offset, chunk.end_offset)]
    bounds_ms = [chunk.bound_ms for chunk in chunks if chunk.HasField("bound_ms")]
    return sorted(offsets), sum(chunk.size_bytes for chunk in chunks), max(bounds_ms, default=None)


def merged_tallies(result):
    """A leader may divide a group into several tallies. All recorded lines are in one bucket."""
    groups = defaultdict(list)
    for tally in result.tallies:
        groups[tuple(tally.labels)].append(tally)
    merged = {}
    for labels, tallies in groups.items():
        newest = [
            place
            for tally in tallies
            for place in zip(tally.newest_ms, tally.newest_offsets, strict=True)
        ]
        merged[labels] = {
            "count": sum(tally.count for tally in tallies),
            "first_ms": min(tally.first_ms for tally in tallies),
            "newest": sorted(newest)[-SAMPLES_MAX:],
            # The order of the values within a partial depends on the order of the counting.
            "partials": [msgpack.decode(tally.partial) for tally in tallies if tally.partial],
        }
    return merged, result.loss, result.stop_offset, list(result.warnings)


def recorded_scans(name):
    return [tuple(map(bytes.fromhex, pair)) for pair in RECORDED[name]["scans"]]


@pytest.mark.parametrize("name", scans.CALLS)
async def test_a_new_leader_responds_to_an_old_broker_as_an_old_leader_does(name):
    leader = scans.new_cluster().nodes[2]
    assert recorded_scans(name)
    for request, expected in recorded_scans(name):
        response = await serve_untyped(leader.search_span, pb.SearchSpanRequest.FromString(request))
        found = as_0_4_reads(UntypedSpanResponse, response.SerializeToString())
        assert found == as_0_4_reads(UntypedSpanResponse, expected)


@pytest.mark.parametrize("name", scans.CALLS)
async def test_a_new_broker_asks_an_old_leader_as_an_old_broker_does(name, monkeypatch):
    # The probes for warnings are further log queries, which an old broker did not run.
    monkeypatch.setattr(probing, "_PROBES_MAX", 0)
    pending = recorded_scans(name)

    async def old_leader(request, **_):
        expected, response = pending.pop(0)
        found = as_0_4_reads(UntypedSpanRequest, request.SerializeToString())
        assert found == as_0_4_reads(UntypedSpanRequest, expected)
        return pb.SearchSpanResponse.FromString(response)

    cluster = scans.new_cluster()
    cluster.image.metadata_version = OLD_METADATA_VERSION
    cluster.nodes[2].SearchSpan = old_leader
    assert without_backticks(await scans.result_of(name, cluster)) == RECORDED[name]["result"]
    # For the newest hits, an old broker also scanned a chunk that it did not need.
    assert len(pending) == (1 if name == "newest hits" else 0)


@pytest.mark.parametrize("name", scans.CALLS)
async def test_typed_messages_give_the_results_of_version_0_4(name):
    cluster = scans.new_cluster()
    assert without_backticks(await scans.result_of(name, cluster)) == RECORDED[name]["result"]
    assert all(request.WhichOneof("kind") for request in cluster.requests)


async def test_an_old_leader_that_receives_a_typed_request_fails_its_partition():
    async def old_leader(request, **_):
        return pb.SearchSpanResponse(hits=[{"topic": "logs"}], hit_times_ms=[1], scan_version=1)

    cluster = scans.new_cluster()
    cluster.nodes[2].SearchSpan = old_leader
    found, _, failures = await scans.result_of("hits", cluster)
    assert (found, failures) == ([], ["its leader must be upgraded to run this search"])


@pytest.mark.parametrize(
    "unknown",
    [pytest.param(b"\xe8\x02\x01", id="erasure of 0.4.0"), pytest.param(b"\x9a\x06\x00", id="new")],
)
async def test_a_leader_does_not_take_an_unknown_kind_for_hits(unknown):
    with pytest.raises(ServiceError) as raised:
        await serve_untyped(None, pb.SearchSpanRequest.FromString(unknown))
    assert raised.value.reason is Reason.UNSUPPORTED


async def test_a_kind_that_version_0_4_cannot_receive_is_not_sent():
    with pytest.raises(ServiceError, match="upgrade all nodes"):
        await ask_leader(None, pb.SearchSpanRequest(erasure_matches={}), OLD_METADATA_VERSION)


@pytest.mark.parametrize(
    ("form", "name", "for_erasures"),
    [
        (UntypedSpanRequest, "SearchSpanRequest", {"for_erasure"}),
        (UntypedSpanResponse, "SearchSpanResponse", {"matched", "split_ids"}),
    ],
)
def test_the_untyped_messages_have_the_fields_of_the_release(form, name, for_erasures):
    def fields_of(message):
        return {
            (field.name, field.number, field.type, field.label)
            for field in message.field
            if field.name not in for_erasures
        }

    path = Path(scans.__file__).with_name("scan_protos_0_4.binpb")
    files = FileDescriptorSet.FromString(path.read_bytes()).file
    [released] = [
        message for file in files for message in file.message_type if message.name == name
    ]
    own = DescriptorProto()
    form.DESCRIPTOR.CopyToProto(own)
    assert fields_of(own) == fields_of(released)
