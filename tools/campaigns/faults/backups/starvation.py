"""Checks that the continuous backup keeps taking points during the faults.

No point is possible while a transaction's partition or coordinator is unavailable, and a slow
machine may not recover between faults. Only the time in which the cluster is available counts.
"""

import threading
import time
from itertools import cycle
from typing import NamedTuple

import grpc

from millstream.v1 import monitoring_service_pb2 as pb
from millstream.v1.monitoring_service_pb2_grpc import MonitoringServiceStub
from millstream_server.backup.blockages import is_lost_records_problem
from millstream_server.cluster.health_rules import FindingCode

#: The campaign's interval is 5 s. This also allows for two periods of faults that health misses.
STARVED_S = 90.0
_POLL_S = 2.0
_CALL_S = 10.0
_OUTAGES = {
    FindingCode.NO_COORDINATOR,
    FindingCode.NO_QUORUM_LEADER,
    FindingCode.NO_CONTROLLER,
    FindingCode.LEADERLESS_PARTITIONS,
    FindingCode.UNDER_MIN_ISR,
    FindingCode.ARCHIVE_UNUSABLE,
}


class BackupSample(NamedTuple):
    """The response of one broker. The default stands for no response."""

    is_available: bool = False
    #: The time of the newest point.
    point_ms: int = 0
    problem: str = ""


class StarvationCheck:
    """Adds up the time in which the cluster was available since its last point."""

    def __init__(self) -> None:
        self.point_count = 0
        self.longest_wait_s = 0.0
        self._problem = ""
        self._wait_s = 0.0
        self._point_ms = 0
        self._available_at_s: float | None = None

    def watch(self, servers: str, stopping: threading.Event) -> None:
        """Ask the brokers in turn until ``stopping`` is set."""
        addresses = cycle(servers.split(","))
        while not stopping.wait(_POLL_S):
            self.note(_sample(next(addresses)), time.monotonic())

    def note(self, sample: BackupSample, now_s: float) -> None:
        """Count the time since the previous sample, if both found the cluster available."""
        if sample.point_ms > self._point_ms:
            self._point_ms = sample.point_ms
            self.point_count += 1
            self._wait_s = 0.0
        elif sample.is_available and self._available_at_s is not None:
            self._wait_s += now_s - self._available_at_s
        self._available_at_s = now_s if sample.is_available else None
        if self._wait_s > self.longest_wait_s:
            self.longest_wait_s = self._wait_s
            self._problem = sample.problem

    def anomalies(self) -> list[tuple[str, str]]:
        """Return the name and the details of a starvation, if there was one."""
        if self.longest_wait_s <= STARVED_S:
            return []
        text = f"no point in {self.longest_wait_s:.0f} s of availability"
        return [("backup-starved", f"{text}: {self._problem or 'no cause was reported'}")]


def _sample(address: str) -> BackupSample:
    try:
        with grpc.insecure_channel(address) as channel:
            stub = MonitoringServiceStub(channel)
            health = stub.DescribeHealth(pb.DescribeHealthRequest(), _CALL_S)
            status = stub.DescribeBackups(pb.DescribeBackupsRequest(), _CALL_S)
    except grpc.RpcError:
        return BackupSample()
    has_outage = any(finding.code in _OUTAGES for finding in health.findings)
    return BackupSample(
        # After a page-cache topic has lost records, the backup waits for `--force`.
        is_available=not (has_outage or is_lost_records_problem(status.problem)),
        point_ms=max((each.time_ms for each in status.backups if each.is_continuous), default=0),
        problem=status.problem,
    )
