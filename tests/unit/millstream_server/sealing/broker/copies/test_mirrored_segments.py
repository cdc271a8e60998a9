"""A leader's file replaces only those segments of a follower that are recoverable and stable."""

from collections import Counter
from types import SimpleNamespace

from millstream_protocol.v1 import sealed_copy_service_pb2 as pb
from millstream_server.broker.resources.config import BrokerConfig
from millstream_server.sealing.broker.copies.mirror import SegmentMirror
from millstream_server.sealing.broker.copies.rules import CopyWaits
from millstream_server.storage.log.log_sealer import SealPlan
from millstream_server.storage.model.seal_plan import RewriteKind
from tests.fakes.manual_clock import ManualClock
from tests.fakes.storage import Appender, make_batch

END_OFFSET = 2


class Follower:
    """It has rolled two segments, and its recovery point is between them. Its leader has sealed
    both into one file. The object also stands for that leader, and for the rewriter."""

    leader_id = 1

    def __init__(self):
        appender = Appender()
        self.log = appender.log
        appender.append(make_batch())
        self.log.sealer.roll()
        appender.append(make_batch())
        self.log.segments.roll()  # An append rolls like this, and leaves the flush for later.
        # The recovery point and the number of replaced segments at each rewrite.
        self.rewrites = []

    async def seal(self, stable_offset=END_OFFSET):
        context = SimpleNamespace(
            clock=ManualClock(),
            config=BrokerConfig(),
            counters=SimpleNamespace(sealed_copies=Counter()),
            disk=SimpleNamespace(is_tight=False),
        )
        mirror = SegmentMirror(context, SimpleNamespace(files_of=lambda _: self), self, pause_ms=0)
        first = self.log.segments.all[:1]
        plan = SealPlan(RewriteKind.SEAL, first, self.log.generation, 0, stable_offset, 0)
        await mirror.rewrite(SimpleNamespace(log=self.log), plan, CopyWaits())

    async def find(self, _):
        return pb.FindSealedSegmentResponse(segment=pb.SealedSegmentFiles(end_offset=END_OFFSET))

    async def roll(self, log):
        log.sealer.roll()

    async def rewrite(self, log, plan, _=None):
        self.rewrites.append((log.recovery_point, len(plan.segments)))
        return True


async def test_a_follower_syncs_its_segments_before_a_copy_replaces_them():
    follower = Follower()
    await follower.seal()
    assert (follower.rewrites, follower.log.recovery_point) == ([], END_OFFSET)
    await follower.seal()
    assert follower.rewrites == [(END_OFFSET, 2)]


async def test_a_copy_replaces_no_segment_above_the_last_stable_offset():
    follower = Follower()
    follower.log.sealer.roll()
    await follower.seal(stable_offset=END_OFFSET - 1)
    assert follower.rewrites == []
    await follower.seal()
    assert follower.rewrites == [(END_OFFSET, 2)]
