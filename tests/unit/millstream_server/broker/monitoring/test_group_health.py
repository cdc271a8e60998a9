"""The health check's findings about consumer groups."""

from types import SimpleNamespace

import pytest

from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.monitoring.group_health import group_findings, unchecked_findings
from millstream_server.cluster.groups.lag_collection import collect_lag
from millstream_server.cluster.health_rules import Severity
from millstream_server.runtime.rpc.access import UNRESTRICTED, Access

HOUR_MS = 3_600_000


class Without(Access):
    def __init__(self, hidden):
        self._hidden = hidden

    def permits(self, kind, name, operation=None):
        return name != self._hidden


def texts(access=UNRESTRICTED, **fields):
    worst = pb.PartitionLag(topic="orders", partition=2, lag_ms=2 * HOUR_MS)
    group = pb.GroupLag(group_id="billing", topics=["orders"], worst_partition=worst, **fields)
    findings = group_findings(pb.DescribeLagResponse(groups=[group]), access)
    return [finding.text for finding in findings]


def test_only_a_stuck_group_is_named_with_its_partition():
    assert texts(status=pb.CONSUMPTION_STATUS_STUCK) == [
        "group `billing` is stuck in `orders:2`, where a record has waited for 2h; see "
        "`millstream group describe billing`"
    ]
    assert texts(status=pb.CONSUMPTION_STATUS_FALLING_BEHIND) == []
    assert texts(status=pb.CONSUMPTION_STATUS_NO_CONSUMER) == []


@pytest.mark.parametrize("hidden", ["billing", "orders"])
def test_a_finding_names_no_group_or_topic_that_the_caller_may_not_describe(hidden):
    assert texts(Without(hidden), status=pb.CONSUMPTION_STATUS_STUCK, deleted_records=1) == [
        "a consumer group is stuck",
        "a consumer group has not read 1 record that the log has deleted",
    ]


def test_the_groups_without_a_finding_of_their_own_are_named_in_the_last_finding():
    groups = [pb.GroupLag(group_id=name, status=pb.CONSUMPTION_STATUS_STUCK) for name in "abcdefg"]
    findings = group_findings(pb.DescribeLagResponse(groups=groups), Without("g"))
    assert findings[-1].text.endswith("(and 2 similar cases: group `f`, a consumer group)")


def waiting(waited_h, left_h=None):
    left_ms = None if left_h is None else left_h * HOUR_MS
    return pb.PartitionLag(lag_ms=waited_h * HOUR_MS, deletion_in_ms=left_ms)


@pytest.mark.parametrize("field", ["partitions", "uncommitted_partitions"])
def test_the_warning_begins_in_the_last_quarter_of_a_records_retention(field):
    assert texts(**{field: [waiting(17, 7)]}) == []
    assert texts(**{field: [waiting(170)]}) == []
    [text] = texts(**{field: [waiting(19, 5)]})
    assert "unread records that retention may delete in 5h" in text


def test_retention_is_judged_for_each_partition():
    summary = {"lag_ms": 170 * HOUR_MS, "deletion_in_ms": 3 * HOUR_MS}
    assert texts(partitions=[waiting(170), waiting(1, 3)], **summary) == []
    [text] = texts(partitions=[waiting(170, 20), waiting(1, 3)], **summary)
    assert "may delete in 20h" in text


async def collected(answer, *, owner_id=2, fenced=False):
    """Return the lag of a cluster with one shard, whose coordinator responds or raises."""
    nodes = {2: SimpleNamespace(node_id=2, fenced=fenced)}
    image = SimpleNamespace(
        shards=[SimpleNamespace(owner_id=owner_id)], nodes=nodes, node=nodes.get
    )

    async def ask(node, request):
        if isinstance(answer, ServiceError):
            raise answer
        return answer

    return await collect_lag(image, pb.DescribeLagRequest(), ask)


@pytest.mark.parametrize("reason", [Reason.TIMED_OUT, Reason.UNAVAILABLE])
async def test_a_silent_coordinator_is_noted_unless_another_finding_reports_it(reason):
    lags = await collected(ServiceError(reason, "no route"))
    [note] = unchecked_findings(lags, {1})
    assert (note.code, note.severity, note.advisory) == ("GROUPS_NOT_CHECKED", Severity.OK, True)
    assert note.text.startswith("some consumer groups were not checked: coordinator 2 did not")
    assert unchecked_findings(lags, {2}) == []


async def test_a_fenced_coordinator_and_a_new_shard_get_no_note():
    loading = pb.DescribeLagResponse(failures=["coordinator 2 is still loading groups"])
    for options in ({}, {"owner_id": None}, {"fenced": True}):
        lags = await collected(loading, **options)
        assert lags.failures
        assert unchecked_findings(lags, ()) == []
