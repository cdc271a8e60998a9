"""The committed messages of Kafka's protocol are what their generator writes."""

import sys
import tempfile
from pathlib import Path

from tools.generators.kafka_messages.files import PACKAGE, generate


def _texts(folder):
    return {path.name: path.read_text() for path in folder.glob("*.py")}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as fresh:
        generate(Path(fresh))
        if _texts(Path(fresh)) != _texts(PACKAGE):
            sys.exit("Kafka's messages are stale: run 'make kafka-messages'")
