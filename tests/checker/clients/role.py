"""What all roles of a client process have in common."""

import signal
from pathlib import Path
from typing import Any

from millstream import TopicPartition
from millstream_server.cli.invocation.properties import read_properties_file
from tests.checker.clients.notes import Notes


class Flags:
    """The flags that signal handlers set."""

    def __init__(self) -> None:
        self.stopping = False
        self.rejoining = False
        signal.signal(signal.SIGTERM, self._stop)
        signal.signal(signal.SIGUSR1, self._rejoin)
        signal.signal(signal.SIGINT, signal.SIG_IGN)

    def _stop(self, *_: object) -> None:
        self.stopping = True

    def _rejoin(self, *_: object) -> None:
        self.rejoining = True


class Client:
    """The base class of all roles."""

    def __init__(self, folder: Path, name: str, servers: str, options: dict[str, str]) -> None:
        self.flags = Flags()
        self.folder = folder
        self.name = name
        self.options = options
        self.connection: dict[str, Any] = {"bootstrap_servers": servers}
        if "properties" in options:
            properties = read_properties_file(options["properties"])
            self.connection |= {key.replace(".", "_"): text for key, text in properties.items()}
        self.partitions = partitions_of(options["topics"])
        self.incarnation = 0

    def open_notes(self, mark: str) -> Notes:
        """Open a new notes file for the next incarnation of this client."""
        self.incarnation += 1
        return Notes(self.folder / f"{self.name}.{self.incarnation}.{mark}.notes")


def partitions_of(topics: str) -> list[TopicPartition]:
    """Return the partitions of an option in the form ``TOPIC/COUNT,TOPIC/COUNT``."""
    return [
        TopicPartition(topic, number)
        for topic, count in (one.split("/") for one in topics.split(","))
        for number in range(int(count))
    ]
