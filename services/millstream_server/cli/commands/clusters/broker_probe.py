"""Asks every running broker about its disk, at the address that it advertises to this client."""

from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from millstream import Admin

_THREADS_MAX = 32


class BrokerProbe(NamedTuple):
    """The problems that the requests revealed."""

    #: Why a broker rejects writes, by node ID.
    disk_problems: Mapping[int, str]
    #: The brokers at whose address nothing responded, or another node did.
    silent_ids: frozenset[int]


def probe_brokers(admin: "Admin", nodes: Iterable[Mapping[str, Any]]) -> BrokerProbe:
    """Probe the running brokers among these nodes, except those that lack the client's listener.
    The requests run concurrently, because one to a silent broker takes the whole timeout."""
    from millstream import MillstreamError, TimedOutError

    running = (node for node in nodes if "broker" in node["roles"] and not node["fenced"])
    disk_problems, silent_ids = {}, set()
    pool = ThreadPoolExecutor(_THREADS_MAX)
    try:
        calls = {
            # No topic can have this name, so the response lists no partitions.
            node["nodeId"]: pool.submit(admin.describe_log_dirs, [node["nodeId"]], topics=["/"])
            for node in running
            if node["port"]
        }
        for node_id, call in calls.items():
            try:
                log_dirs = call.result()
            except MillstreamError as error:
                # Other errors, such as a missing permission, are responses.
                if error.retriable or isinstance(error, TimedOutError):
                    silent_ids.add(node_id)
                continue
            for log_dir in log_dirs:
                if log_dir.node_id != node_id:
                    silent_ids.add(node_id)
                elif reason := log_dir.refusal or log_dir.offline_reason:
                    disk_problems[node_id] = reason
    finally:
        pool.shutdown(wait=False, cancel_futures=True)  # Ctrl-C must not wait for the requests.
    return BrokerProbe(disk_problems, frozenset(silent_ids))
