"""The topic and the cluster for which log lines were written."""

import json
from dataclasses import dataclass
from typing import Self

_VERSION_WITH_HEADERS = 2


@dataclass(frozen=True, slots=True)
class Destination:
    """A topic, and the addresses of its cluster."""

    topic: str
    bootstrap_servers: tuple[str, ...]

    def __str__(self) -> str:
        return f"topic {self.topic!r} at {','.join(self.bootstrap_servers)}"

    def matches(self, other: "Destination") -> bool:
        """True for the same topic and at least one common address, so brokers can be added."""
        return self.topic == other.topic and bool(self._addresses() & other._addresses())

    def to_json(self, *, has_headers: bool) -> bytes:
        """Encode the destination for the marker file of a spool folder.

        Only the marker of a folder whose lines have headers has a version.
        """
        fields = {"topic": self.topic, "bootstrap_servers": self.bootstrap_servers}
        marker = (
            {"version": _VERSION_WITH_HEADERS, "destination": fields} if has_headers else fields
        )
        return json.dumps(marker).encode() + b"\n"

    @classmethod
    def from_json(cls, data: bytes) -> Self | None:
        """Decode a marker file. Returns None if it is not one."""
        try:
            fields = json.loads(data)
            if "version" in fields and fields["version"] == _VERSION_WITH_HEADERS:
                fields = fields["destination"]
            return cls(str(fields["topic"]), tuple(map(str, fields["bootstrap_servers"])))
        except ValueError, KeyError, TypeError:
            return None

    def _addresses(self) -> set[str]:
        parts = (address.lower().rpartition(":") for address in self.bootstrap_servers)
        return {f"{'127.0.0.1' if host == 'localhost' else host}:{port}" for host, _, port in parts}
