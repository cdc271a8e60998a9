"""Which partition a log belongs to, and the name of its folder."""

import re
from typing import NamedTuple

LOG_FOLDER = re.compile(r"([0-9a-f]{32})-(0|[1-9][0-9]{0,9})")


class LogKey(NamedTuple):
    """A partition. Equal to the plain tuple."""

    topic_id: bytes
    partition: int

    @property
    def folder_name(self) -> str:
        """Name of the log's folder."""
        return f"{self.topic_id.hex()}-{self.partition}"

    @staticmethod
    def of_folder(name: str) -> "LogKey | None":
        """The partition whose log a folder of this name holds; None for other names."""
        match = LOG_FOLDER.fullmatch(name)
        return LogKey(bytes.fromhex(match[1]), int(match[2])) if match else None
