"""Prometheus's standard metrics of a process: CPU time, memory and file descriptors."""

import time
from collections.abc import Iterator

from prometheus_client import CollectorRegistry, Metric, ProcessCollector
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.registry import Collector

from millstream_server.runtime.system import platform


def register_process_metrics(registry: CollectorRegistry) -> None:
    """Add the ``process_*`` metrics to a registry."""
    if platform.HAS_PROC_FILES:
        ProcessCollector(registry=registry)
    else:
        registry.register(_MacProcessCollector())


class _MacProcessCollector(Collector):
    """Reports the metrics of ``ProcessCollector``, which reports none on macOS."""

    def __init__(self) -> None:
        self._start_s = time.time()

    def collect(self) -> Iterator[Metric]:
        yield CounterMetricFamily(
            "process_cpu_seconds_total",
            "Total user and system CPU time spent in seconds.",
            time.process_time(),
        )
        yield GaugeMetricFamily(
            "process_start_time_seconds",
            "Start time of the process since unix epoch in seconds.",
            self._start_s,
        )
        yield GaugeMetricFamily(
            "process_open_fds", "Number of open file descriptors.", platform.open_descriptors()
        )
        yield GaugeMetricFamily(
            "process_max_fds",
            "Maximum number of open file descriptors.",
            platform.descriptor_limit(),
        )
        if sizes := platform.memory_sizes():
            virtual, resident = sizes
            yield GaugeMetricFamily(
                "process_virtual_memory_bytes", "Virtual memory size in bytes.", virtual
            )
            yield GaugeMetricFamily(
                "process_resident_memory_bytes", "Resident memory size in bytes.", resident
            )
