"""Starts and stops the syslog ports of a broker."""

import asyncio

from millstream_server.logs.ingestion.syslog.intake import SyslogIntake
from millstream_server.logs.ingestion.syslog.tcp import TcpPort
from millstream_server.logs.ingestion.syslog.udp import UdpPort

# The part of a stop's time in which the ports may still read.
_READING_PART = 0.5


class SyslogReceiver:
    """Add the bound ports to ``ports``, and then call ``start``. Call ``stop`` in any case."""

    def __init__(self) -> None:
        self.ports: list[TcpPort | UdpPort] = []
        self._intake: SyslogIntake | None = None

    def start(self, intake: SyslogIntake) -> None:
        """Start to receive messages."""
        self._intake = intake
        for port in self.ports:
            port.start(intake)

    async def stop(self, timeout_s: float) -> None:
        """Close the ports, and store the messages that have arrived. The broker must still run.
        Messages that are not stored within the timeout are reported as dropped."""
        now_s = asyncio.get_running_loop().time
        begin_s = now_s()
        if self._intake is not None:
            self._intake.lift_quotas()
        reading_end_s = begin_s + _READING_PART * timeout_s
        await asyncio.gather(*(port.close(reading_end_s) for port in self.ports))
        if tasks := [task for port in self.ports for task in port.tasks]:
            await asyncio.wait(tasks, timeout=begin_s + timeout_s - now_s())
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
