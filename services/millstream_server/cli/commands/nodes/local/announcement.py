"""What ``millstream up`` does once its cluster is ready."""

import shlex
from collections.abc import Sequence
from pathlib import Path

from millstream_server.cli.commands.nodes.local.secured_folder import SecuredFolder
from millstream_server.cli.invocation.output import Output
from millstream_server.local_cluster import LocalCluster
from millstream_server.local_cluster.prometheus import (
    ScrapeTarget,
    prometheus_command,
    write_prometheus_config,
)
from millstream_server.runtime.network.addresses import own_address, split_address

DEFAULT_ADDRESS = "127.0.0.1:9092"
# A new cluster rejects users, tokens and ACLs until it has raised its metadata version.
VERSION_WAIT_S = 20.0
_SAMPLE_QUERY = "@logs --since 1h 'service=shop level>=error'"


class StartAnnouncement:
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
        has_console: bool = False,
        targets: Sequence[ScrapeTarget] = (),
        cluster: LocalCluster | None = None,
    ) -> None:
        """``kafka_address`` is empty if there is no Kafka listener. ``targets`` are the admin ports
        for Prometheus. ``cluster`` is None if one process has all roles."""
        self.kafka_address = kafka_address
        self._output = output
        self._address = address
        self._folder = folder
        self._secured = secured
        self._targets = targets
        self._cluster = cluster
        self._prometheus_config: Path | None = None
        self._console_url = ""
        if has_console:
            first = own_address(*split_address(address.split(",")[0]))
            self._console_url = f"{'https' if secured else 'http'}://{first}"
        self._feed = None
        if sample:
            from millstream_server.cli.commands.nodes.local.sample.feed import SampleFeed

            settings = secured.admin_settings(address) if secured else None
            self._feed = SampleFeed(address, Path(folder), output, self._write, settings)

    def ready(self) -> None:
        """Call this when the cluster is ready. It does not wait for the sample logs."""
        if self._secured:
            self._secured.write_admin_settings(self._address)
        if self._targets:
            self._write_prometheus_config()
        if self._feed:
            self._feed.start()
        else:
            self._write(has_sample=False)

    def stopping(self) -> None:
        """Call this before the cluster stops. It waits for the sample logs to stop."""
        if self._feed:
            self._feed.stop()

    def _write_prometheus_config(self) -> None:
        try:
            self._prometheus_config = write_prometheus_config(Path(self._folder), self._targets)
        except OSError as error:  # a full disk must not stop a cluster that can still serve reads
            self._output.note(f"cannot write the configuration for Prometheus: {error}")

    def _write(self, has_sample: bool) -> None:
        if not self._output.prints_tables:
            self._output.show(self._document())
            return
        secured = self._secured
        text = self._secure_text(secured, has_sample) if secured else self._open_text(has_sample)
        self._output.line(text)
        self._output.stdout.flush()

    def _document(self) -> dict[str, str]:
        result = {"bootstrapServers": self._address, "dataDir": self._folder}
        if self.kafka_address:
            result["kafkaBootstrapServers"] = self.kafka_address
        if self._secured:
            result["clientConfig"] = str(self._secured.admin_settings_path)
            result["caFile"] = str(self._secured.ca_path)
        if self._console_url:
            result["consoleUrl"] = self._console_url
        if self._prometheus_config:
            result["prometheusConfig"] = str(self._prometheus_config)
        return result

    def _open_text(self, has_sample: bool) -> str:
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
        if self._console_url:
            more += f"\n{self._console_line()}"
        headline = f"Millstream is up at {self._address}, data in {self._folder}. {advice}{more}"
        return _joined(headline, self._cluster_sections())

    def _secure_text(self, secured: SecuredFolder, has_sample: bool) -> str:
        sections = self._cluster_sections()
        if self._console_url:
            sections[self._console_line()] = [
                f"Your browser must trust the CA in {secured.ca_path}",
                f"Sign in with the admin token: cat {shlex.quote(str(secured.token_path))}",
            ]
        sections |= {
            "To run commands as the administrator, in another terminal:": [
                f"export MILLSTREAM_CONFIG={shlex.quote(str(secured.admin_settings_path))}",
                *([f"millstream search {_SAMPLE_QUERY}"] if has_sample else []),
            ],
            "To create a TOKEN for an application:": [
                "millstream token create shipper --write @logs"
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
        return _joined(headline, sections)

    def _console_line(self) -> str:
        # No full stop follows the address, because terminals would include it in the link.
        others = " (every broker serves it)" if "," in self._address else ""
        return f"The console is at {self._console_url}{others}"

    def _cluster_sections(self) -> dict[str, list[str]]:
        if self._cluster is None:
            return {}
        lines = [
            f"{node.label:<14}  pid {self._cluster.pid(node.name):<7}  {node.address:<15}  "
            f"log {node.log_path.relative_to(self._cluster.plan.folder)}"
            for node in self._cluster.plan.nodes
        ]
        sections = {"Nodes:": lines}
        if self._prometheus_config:
            sections["To collect their metrics:"] = [prometheus_command(self._prometheus_config)]
        return sections


def _joined(headline: str, sections: dict[str, list[str]]) -> str:
    blocks = ("\n  ".join([title, *lines]) for title, lines in sections.items())
    return "\n\n".join([headline, *blocks])
