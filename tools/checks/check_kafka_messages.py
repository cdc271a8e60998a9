"""Checks that the committed Kafka message modules match the output of their generator."""

import sys
import tempfile
from pathlib import Path

from tools.generators.kafka_messages.files import ERROR_CODES, PACKAGE, ROOT, generate


def _texts(root):
    paths = [*(root / PACKAGE).glob("*.py"), root / ERROR_CODES]
    return {path.name: path.read_text() for path in paths}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as fresh:
        generate(Path(fresh))
        if _texts(Path(fresh)) != _texts(ROOT):
            sys.exit("Kafka's messages are stale: run 'make generate NAME=kafka-messages'")
