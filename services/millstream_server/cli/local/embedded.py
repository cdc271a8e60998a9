"""Runs the embedded node of ``millstream up``, and prints a line when it is ready."""

import shlex
from dataclasses import dataclass

from millstream_server.cli.invocation.failures import CommandError
from millstream_server.cli.invocation.output import Output
from millstream_server.local_cluster.formatting import format_data_folder
from millstream_server.node.config_sources import LoadedConfig
from millstream_server.node.data_folder import DataFolderError
from millstream_server.node.format import AlreadyFormattedError

DEFAULT_ADDRESS = "127.0.0.1:9092"


@dataclass(frozen=True)
class Announcement:
    """The lines that say where to connect and what to try next."""

    output: Output
    address: str
    folder: str
    # Empty if there is no Kafka listener.
    kafka_address: str

    def write(self) -> None:
        """Write the lines to stdout."""
        if not self.output.for_people:
            kafka = {"kafkaBootstrapServers": self.kafka_address} if self.kafka_address else {}
            self.output.show({"bootstrapServers": self.address, "dataDir": self.folder, **kafka})
            return
        # A client discovers the other brokers from one address.
        first = self.address.split(",")[0]
        flag = "" if first == DEFAULT_ADDRESS else f" -b {shlex.quote(first)}"
        more = f"\nKafka clients connect to {self.kafka_address}." if self.kafka_address else ""
        print(
            f"Millstream is up at {self.address}, data in {self.folder}. Try: "
            f"echo hello | millstream produce{flag} greetings; "
            f"millstream consume{flag} greetings -o start -e. Ctrl-C stops it.{more}",
            file=self.output.stdout,
            flush=True,
        )


def run_embedded(loaded: LoadedConfig, announcement: Announcement) -> int:
    """Format the folder at the first start, run the node until a signal stops it, and return the
    exit code. Raises CommandError."""
    from millstream_server.node.run import run_node

    config = loaded.config
    try:
        format_data_folder(config)
    except AlreadyFormattedError:
        pass
    except DataFolderError as error:
        raise CommandError(str(error)) from None
    return run_node(config, loaded.unread_variables, announcement.write)
