"""A broker's metrics can be scraped while its threads change its state."""

from millstream_server.storage.log.log import Log
from tests.fakes.broker_node import BrokerNode


class LogBesideAnother:
    """A log that simulates another thread creating a log while this one is being read."""

    reserved_bytes = 0

    def __init__(self, logs: dict[tuple[bytes, int], Log]) -> None:
        self._logs = logs

    @property
    def segment_count(self) -> int:
        self._logs[bytes(16), len(self._logs)] = self  # type: ignore[assignment]
        return 1


async def test_a_scrape_succeeds_while_topics_are_made(broker: BrokerNode) -> None:
    logs = broker.app.directory.logs
    logs[bytes(16), 0] = LogBesideAnother(logs)  # type: ignore[assignment]
    assert broker.scrape("millstream_log_segments", dir=broker.app.path) == 1
    assert len(logs) > 1
    logs.clear()
