"""What ``millstream up`` does once its cluster is ready."""

import shlex
from pathlib import Path

from millstream_server.cli.invocation.output import Output

DEFAULT_ADDRESS = "127.0.0.1:9092"


class Announcement:
    """Prints where to connect and what to try next. With ``sample``, it first starts the sample
    logs, so that the suggested search finds them."""

    def __init__(
        self, output: Output, address: str, folder: str, kafka_address: str, *, sample: bool
    ) -> None:
        """``kafka_address`` is empty if there is no Kafka listener."""
        self.kafka_address = kafka_address
        self._output = output
        self._address = address
        self._folder = folder
        self._feed = None
        if sample:
            from millstream_server.cli.local.sample.feed import SampleFeed

            self._feed = SampleFeed(address, Path(folder), output.stderr, self._write)

    def ready(self) -> None:
        """Call this when the cluster is ready. It does not block."""
        if self._feed:
            self._feed.start()
        else:
            self._write(has_sample=False)

    def stopping(self) -> None:
        """Call this before the cluster stops. It waits for the sample logs to stop."""
        if self._feed:
            self._feed.stop()

    def _write(self, has_sample: bool) -> None:
        if not self._output.for_people:
            kafka = {"kafkaBootstrapServers": self.kafka_address} if self.kafka_address else {}
            self._output.show({"bootstrapServers": self._address, "dataDir": self._folder, **kafka})
            return
        # A client discovers the other brokers from one address.
        first = self._address.split(",")[0]
        flag = "" if first == DEFAULT_ADDRESS else f" -b {shlex.quote(first)}"
        if has_sample:
            advice = (
                "Ctrl-C stops it.\nThe topics logs.* hold a day of sample logs. Try: "
                f"millstream search{flag} 'logs.*' --since 1h 'service=shop level>=error'"
            )
        else:
            advice = (
                f"Try: echo hello | millstream produce{flag} greetings; "
                f"millstream consume{flag} greetings -o start -e. Ctrl-C stops it."
            )
        more = f"\nKafka clients connect to {self.kafka_address}." if self.kafka_address else ""
        print(
            f"Millstream is up at {self._address}, data in {self._folder}. {advice}{more}",
            file=self._output.stdout,
            flush=True,
        )
