"""Batches of a topic's first partition as they are stored, without any SDK in between."""

import time

import grpc

from millstream.v1 import broker_service_pb2 as pb
from millstream.v1.broker_service_pb2_grpc import BrokerServiceStub
from tests.fakes.broker_node import produce_request


def _channel(address):
    return grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)])


def append(address, topic_id, batches):
    with _channel(address) as channel:
        request = produce_request(topic_id, *batches)
        for _ in range(200):  # the leader of a new topic may still be opening its log
            (result,) = next(BrokerServiceStub(channel).Produce(iter([request]))).results
            if not result.error or result.indeterminate:
                break
            time.sleep(0.05)
    assert not result.error, result.message


def count(address, topic):
    """How many records the log holds, which compaction makes fewer than its offsets."""
    ends = {"start": pb.Position(earliest=True), "stop": pb.Position(latest=True)}
    with _channel(address) as channel:
        responses = BrokerServiceStub(channel).Subscribe(pb.SubscribeRequest(topic=topic, **ends))
        return sum(len(one.records) for one in responses)


def read(address, topic_id):
    """All batches of a log that is not empty."""
    request = pb.FetchRequest(positions=[pb.FetchPosition(topic_id=topic_id)], credit_bytes=1 << 20)
    batches = []
    with _channel(address) as channel:
        for response in BrokerServiceStub(channel).Fetch(iter([request])):
            for pushed in response.partitions:
                batches += pushed.batches
                if sum(one.record_count for one in batches) == pushed.high_watermark:
                    return batches
    raise AssertionError("the stream ended early")
