"""Warns when few file descriptors are left. Connections and logs need them."""

import asyncio

import structlog

from millstream_server.runtime.system.platform import descriptor_limit, open_descriptors

_log = structlog.get_logger()
_PERIOD_S = 10.0
# The same threshold as in the alert rule.
_WARN_FROM = 0.8


class DescriptorWatch:
    """Logs when few descriptors are left, and when there are enough again."""

    def __init__(self) -> None:
        self._scarce = False
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        """Start periodic checks on the running loop."""
        self.check(open_descriptors(), descriptor_limit())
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
