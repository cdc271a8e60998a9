"""Raises the limit of file descriptors and warns when few are left. Connections and logs need
them."""

import asyncio
import os
import resource

import structlog

_log = structlog.get_logger()
_PERIOD_S = 10.0
# The same threshold as in the alert rule.
_WARN_FROM = 0.8


def raise_descriptor_limit() -> int:
    """Raise the soft limit of this process to its hard limit, and return it. Shells and service
    managers leave the soft limit at 1,024 for programs that use ``select``."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    except (ValueError, OSError):  # on macOS the hard limit can be infinite, the soft one cannot
        return soft
    return hard


def open_descriptors() -> int:
    """Number of open descriptors of this process; 0 where the system does not report it."""
    try:
        return len(os.listdir("/proc/self/fd"))
    except FileNotFoundError:
        return 0


class DescriptorWatch:
    """Logs when few descriptors are left, and when there are enough again."""

    def __init__(self) -> None:
        self._scarce = False
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        """Start periodic checks on the running loop."""
        self.check(open_descriptors(), resource.getrlimit(resource.RLIMIT_NOFILE)[0])
        self._timer = asyncio.get_running_loop().call_later(_PERIOD_S, self.start)

    def stop(self) -> None:
        """Stop the checks."""
        if self._timer is not None:
            self._timer.cancel()

    def check(self, used: int, limit: int) -> None:
        """Log if the number of open descriptors crossed the warning threshold."""
        scarce = used >= _WARN_FROM * limit > 0
        if scarce and not self._scarce:
            _log.warning(
                "few file descriptors are left: at the limit, new connections and partitions are "
                "refused",
                open=used,
                limit=limit,
                action="raise the hard limit of the process (ulimit -Hn, LimitNOFILE=)",
            )
        elif self._scarce and not scarce:
            _log.info("enough file descriptors are free again", open=used, limit=limit)
        self._scarce = scarce
