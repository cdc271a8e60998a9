"""Reads the nodes' state from their admin ports, which link faults do not affect."""

import http.client
import re
from collections.abc import Iterable
from dataclasses import dataclass

from millstream_server.local_cluster import NodePlan

_TIMEOUT_S = 1.0
# For the scrapes in which a broker that is only busy must not count as unavailable.
PATIENT_S = 5.0
_LAG = re.compile(
    r'^millstream_replica_lag_records\{partition="(\d+)",replica="\d+",topic="([^"]+)"\}'
    r'|^millstream_replica_lag_records\{topic="([^"]+)",partition="(\d+)",replica="\d+"\}',
    re.MULTILINE,
)
_IN_SYNC = re.compile(
    r"^millstream_partition_in_sync_replicas\{([^}]*)\} ([0-9.]+)",
    re.MULTILINE,
)
_LABEL = re.compile(r'(\w+)="([^"]*)"')
_CONTROLLER = re.compile(r"^millstream_active_controller 1", re.MULTILINE)

_SEAL_COPIES = re.compile(r'^millstream_seal_copies_total\{result="(\w+)"\} (\S+)', re.MULTILINE)
_OFFLINE = re.compile(r"^millstream_log_dir_offline\{[^}]*\} 1", re.MULTILINE)

Key = tuple[str, int]


@dataclass(frozen=True, slots=True)
class Lead:
    """A partition as its leader sees it."""

    leader: str
    in_sync: int


def leads(brokers: Iterable[NodePlan], timeout_s: float = _TIMEOUT_S) -> dict[Key, Lead]:
    """Return the partitions that have a leader. A broker that does not respond counts as leading
    none. If two brokers claim a partition, the one that reports the larger ISR wins."""
    found: dict[Key, Lead] = {}
    for broker in brokers:
        text = _metrics(broker, timeout_s)
        led = set()
        for match in _LAG.finditer(text):
            topic, number = match[2] or match[3], match[1] or match[4]
            led.add((topic, int(number)))
        for match in _IN_SYNC.finditer(text):
            labels = dict(_LABEL.findall(match[1]))
            key = (labels["topic"], int(labels["partition"]))
            lead = Lead(broker.name, int(float(match[2])))
            if key in led and (key not in found or found[key].in_sync < lead.in_sync):
                found[key] = lead
    return found


def controller(metadata: Iterable[NodePlan]) -> str | None:
    """The node that says that it is the active controller."""
    for node in metadata:
        if _CONTROLLER.search(_metrics(node)):
            return node.name
    return None


def is_offline(broker: NodePlan) -> bool:
    """Return whether the broker reports that its log directory is offline."""
    return _OFFLINE.search(_metrics(broker)) is not None


def seal_copies(broker: NodePlan) -> dict[str, int]:
    """Return a broker's copies of sealed segments by result, or nothing if it does not respond."""
    found = _SEAL_COPIES.findall(_metrics(broker, PATIENT_S))
    return {result: int(float(count)) for result, count in found}


def _metrics(node: NodePlan, timeout_s: float = _TIMEOUT_S) -> str:
    connection = http.client.HTTPConnection("127.0.0.1", node.admin_port, timeout=timeout_s)
    try:
        connection.request("GET", "/metrics")
        return connection.getresponse().read().decode()
    except OSError, http.client.HTTPException:
        return ""
    finally:
        connection.close()
