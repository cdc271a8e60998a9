"""A replica abandons the copy of a sealed segment at any step if its leader changes."""

from collections import Counter
from contextlib import closing
from types import SimpleNamespace

import pytest

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import sealed_copy_service_pb2 as pb
from millstream_server.sealing.broker.copies.catch_up import SealedCatchUp
from tests.fakes.sealed_jobs import InProcessJobs
from tests.fakes.sealed_logs import UNMERGED
from tests.fakes.sealing import seal
from tests.fakes.storage import Appender, make_batch

STEPS = ["find", "parquet", "index", "outline", "verify"]


class Copy:
    """Stands for the leader, the threads and the worker of one copy. The leader changes during the
    step ``last_step``, or before the first step if that is empty."""

    leader_epoch = 1

    def __init__(self, source, last_step):
        self._source, self._last_step = source, last_step
        self._segment = source.log.segments.all[0]
        target = Appender()
        self.log, self.files = target.log, target.files
        self.steps = []

    async def append(self, metadata):
        context = SimpleNamespace(
            cluster=metadata.view(2),
            counters=SimpleNamespace(sealed_copies=Counter()),
            disk=SimpleNamespace(reserve_space=lambda *_, essential: None),
            sealing=SimpleNamespace(fills=SimpleNamespace(run=self._verify)),
            writer=SimpleNamespace(run=lambda _, job, done: done(job(), None)),
        )
        leaders = SimpleNamespace(files_of=lambda _: self)
        state = SimpleNamespace(replicated=lambda *_: None)
        replica = SimpleNamespace(log=self.log, state=state)
        return await SealedCatchUp(context, leaders, self).append_segment(replica, self._is_wanted)

    def _is_wanted(self):
        return self._last_step not in ("", *self.steps)

    def submit(self, job, done):
        done(job(), None)

    async def find(self, _):
        self.steps.append("find")
        name = self._segment.name
        files = pb.SealedSegmentFiles(end_offset=name.end_offset, record_bytes=name.record_bytes)
        return pb.FindSealedSegmentResponse(segment=files)

    async def download(self, _, paths, *, with_outline, before_write):
        for kind in ("parquet", "index", "outline"):
            self.steps.append(kind)
            content = self._source.files.content(getattr(self._segment.sealed_paths, kind))
            before_write(len(content))
            with closing(self.files.open(getattr(paths, kind), create=True)) as file:
                file.write(0, (content,))

    async def _verify(self, job):
        self.steps.append("verify")
        return await InProcessJobs(self.files, self).run(job)


@pytest.fixture(scope="module")
def source():
    appender = Appender()
    appender.append(make_batch([b"a", b"b"]), epoch=Copy.leader_epoch)
    seal(appender.log, UNMERGED)
    return appender


async def test_a_copy_from_the_current_leader_is_appended(source, metadata):
    copy = Copy(source, last_step=None)
    assert await copy.append(metadata)
    assert (copy.steps, copy.log.end_offset) == (STEPS, 2)


@pytest.mark.parametrize("last_step", ["", *STEPS[1:]], ids=lambda step: step or "waiting")
async def test_a_copy_stops_and_leaves_nothing_once_the_leader_has_changed(
    source, metadata, last_step
):
    copy = Copy(source, last_step)
    paths = copy.files.paths()
    with pytest.raises(ServiceError) as raised:
        await copy.append(metadata)
    assert raised.value.reason is Reason.FENCED_LEADER_EPOCH
    assert ["", *copy.steps][-1] == last_step
    assert (copy.log.end_offset, copy.files.paths()) == (0, paths)
