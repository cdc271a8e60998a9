"""The partition that a log belongs to, and the name of the log's folder."""

import re
from typing import NamedTuple

LOG_FOLDER = re.compile(r"([0-9a-f]{32})-(0|[1-9][0-9]{0,9})")


class LogKey(NamedTuple):
    """Identifies a partition. It compares equal to the plain tuple."""

    topic_id: bytes
    partition: int

    @property
    def folder_name(self) -> str:
        """The name of the log's folder."""
        return f"{self.topic_id.hex()}-{self.partition}"

    @staticmethod
    def of_folder(name: str) -> "LogKey | None":
        """Parse the name of a log folder. Returns None for any other name."""
        match = LOG_FOLDER.fullmatch(name)
        return LogKey(bytes.fromhex(match[1]), int(match[2])) if match else None
