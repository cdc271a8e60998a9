"""A member of a queue that calls `QueueService` itself, so that a test decides every step."""

from contextlib import AbstractContextManager
from itertools import count

import grpc

from millstream.record.queue_headers import NOT_BEFORE
from millstream.v1 import queue_service_pb2 as pb
from millstream.v1.queue_service_pb2_grpc import QueueServiceStub
from millstream_server.runtime.rpc.errors import error_of
from tests.waiting import LIMIT_S, wait_until

_RETRIED = (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.FAILED_PRECONDITION)
ACCEPT = pb.ACKNOWLEDGE_TYPE_ACCEPT
RELEASE = pb.ACKNOWLEDGE_TYPE_RELEASE
REJECT = pb.ACKNOWLEDGE_TYPE_REJECT
GIVE_BACK = pb.ACKNOWLEDGE_TYPE_GIVE_BACK


def not_before(time_ms):
    """Return the headers of a delayed record."""
    return [(NOT_BEFORE, b"%d" % time_ms)]


class QueueMember(AbstractContextManager):
    """Works on a topic with one partition. The queue has the topic's name by default."""

    def __init__(self, address, topic, group=None, member_id="worker"):
        self._channel = grpc.insecure_channel(address)
        self._stub = QueueServiceStub(self._channel)
        self.topic = topic
        self._ids = {"group_id": group or topic, "member_id": member_id}
        self._lock_ids = count(1)
        #: The number of the last delivery of each record, by offset.
        self.delivery_counts = {}

    def __exit__(self, *_):
        self._channel.close()

    def _call(self, method, request):
        """Retry while the coordinator is starting."""
        errors = []

        def attempt():
            try:
                return [method(request, timeout=LIMIT_S)]
            except grpc.RpcError as error:
                if error.code() not in _RETRIED:
                    raise
                errors.append(error_of(error))
                return None

        return wait_until(attempt, lambda: str(errors[-1]))[0]

    def configure(self, settings=None, dead_letters=None):
        request = pb.ConfigureQueueRequest(
            group_id=self._ids["group_id"],
            settings=settings,
            dead_letter_topics=dead_letters and {self.topic: dead_letters},
        )
        self._call(self._stub.ConfigureQueue, request)

    def describe(self):
        request = pb.DescribeQueueRequest(group_id=self._ids["group_id"])
        return self._call(self._stub.DescribeQueue, request).queue

    def state(self):
        """Describe the partition."""
        [partition] = self.describe().partitions
        return partition

    def poll(self, count_max=500):
        """Lock the records that are available within a moment."""
        request = pb.ReceiveRequest(
            **self._ids,
            topics=[self.topic],
            max_records=count_max,
            wait_ms=50,
            lock_id=next(self._lock_ids),
        )
        records = []
        for delivery in self._call(self._stub.Receive, request).deliveries:
            records += delivery.records
            for record in delivery.records:
                self.delivery_counts[record.offset] = delivery.delivery_count
        return records

    def take(self, record_count):
        """Lock exactly this many records, and return them by ascending offset."""
        records = []

        def has_all():
            records.extend(self.poll(record_count - len(records)))
            return len(records) == record_count

        wait_until(has_all, lambda: f"{len(records)} records: {self.state()}", pause_s=0)
        return sorted(records, key=lambda record: record.offset)

    def settle(self, kind, offsets, **fields):
        """Report the same outcome for some locked records."""
        outcome = pb.Acknowledgement(topic=self.topic, type=kind, offsets=offsets, **fields)
        request = pb.AcknowledgeRequest(**self._ids, acknowledgements=[outcome])
        [result] = self._call(self._stub.Acknowledge, request).results
        assert not result.lost_offsets

    def leave(self):
        self._call(self._stub.Acknowledge, pb.AcknowledgeRequest(**self._ids, leave=True))

    def drain(self, depth=0):
        """Accept records until this many are unfinished, and return them by ascending offset."""
        records = []

        def is_drained():
            if received := self.poll():
                records.extend(received)
                self.settle(ACCEPT, [record.offset for record in received])
                return False
            state = self.state()
            return state.next_offset == state.end_offset and state.depth == depth

        wait_until(is_drained, lambda: str(self.state()), pause_s=0)
        return sorted(records, key=lambda record: record.offset)
