"""What ``millstream up`` does once its cluster is ready."""

import shlex
from pathlib import Path

from millstream_server.cli.invocation.output import Output
from millstream_server.cli.local.secured_folder import SecuredFolder

DEFAULT_ADDRESS = "127.0.0.1:9092"
# A new cluster rejects users, tokens and ACLs until it has raised its metadata version.
VERSION_WAIT_S = 20.0
_SAMPLE_QUERY = "'logs.*' --since 1h 'service=shop level>=error'"


class Announcement:
    """Prints where to connect and what to try next. With ``sample``, it first starts the sample
    logs, so that the suggested search finds them."""

    def __init__(
        self,
        output: Output,
        address: str,
        folder: str,
        kafka_address: str,
        *,
        sample: bool,
        secured: SecuredFolder | None = None,
    ) -> None:
        """``kafka_address`` is empty if there is no Kafka listener."""
        self.kafka_address = kafka_address
        self._output = output
        self._address = address
        self._folder = folder
        self._secured = secured
        self._feed = None
        if sample:
            from millstream_server.cli.local.sample.feed import SampleFeed

            settings = secured.admin_settings(address) if secured else None
            self._feed = SampleFeed(address, Path(folder), output.stderr, self._write, settings)

    def ready(self) -> None:
        """Call this when the cluster is ready. It does not wait for the sample logs."""
        if self._secured:
            self._secured.write_admin_settings(self._address)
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
            result = {"bootstrapServers": self._address, "dataDir": self._folder}
            if self.kafka_address:
                result["kafkaBootstrapServers"] = self.kafka_address
            if self._secured:
                result["clientConfig"] = str(self._secured.admin_settings_path)
                result["caFile"] = str(self._secured.ca_path)
            self._output.show(result)
            return
        if self._secured:
            print(
                self._secure_text(self._secured, has_sample), file=self._output.stdout, flush=True
            )
            return
        # A client discovers the other brokers from one address.
        first = self._address.split(",")[0]
        flag = "" if first == DEFAULT_ADDRESS else f" -b {shlex.quote(first)}"
        if has_sample:
            advice = (
                "Ctrl-C stops it.\nThe topics logs.* hold a day of sample logs. Try: "
                f"millstream search{flag} {_SAMPLE_QUERY}"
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

    def _secure_text(self, secured: SecuredFolder, has_sample: bool) -> str:
        sections = {
            "To run commands as the administrator, in another terminal:": [
                f"export MILLSTREAM_CONFIG={shlex.quote(str(secured.admin_settings_path))}",
                *([f"millstream search {_SAMPLE_QUERY}"] if has_sample else []),
            ],
            "To create a TOKEN for an application:": [
                "millstream token create shipper --write 'logs.*' --write otlp-logs"
            ],
        }
        if self.kafka_address:
            sections["Settings for Kafka clients (with librdkafka's names):"] = [
                f"bootstrap.servers={self.kafka_address}",
                "security.protocol=SASL_SSL",
                f"ssl.ca.location={secured.ca_path}",
                "sasl.mechanism=PLAIN",
                "sasl.username=token",
                "sasl.password=TOKEN",
            ]
        sections["Environment for OTLP exporters:"] = [
            f"OTEL_EXPORTER_OTLP_ENDPOINT=https://{self._address.split(',')[0]}",
            f"OTEL_EXPORTER_OTLP_CERTIFICATE={shlex.quote(str(secured.ca_path))}",
            "OTEL_EXPORTER_OTLP_HEADERS=authorization=Bearer%20TOKEN",
        ]
        headline = (
            f"Millstream is up at {self._address}, data in {self._folder}.\n"
            "It requires TLS and credentials, and enforces ACLs. Ctrl-C stops it."
        )
        if has_sample:
            headline += "\nThe topics logs.* hold a day of sample logs."
        blocks = ("\n  ".join([title, *lines]) for title, lines in sections.items())
        return "\n\n".join([headline, *blocks])
