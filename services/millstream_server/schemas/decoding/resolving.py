"""The interface through which a query adds its fields to the decoded text of records."""

from collections.abc import Hashable, Iterable
from typing import Protocol

from millstream.record.schema_ids import Framed
from millstream_server.schemas.decoding import SchemaUse
from millstream_server.schemas.decoding.decoder import RegisteredSchema


class Resolver(Protocol):
    """Resolves fields in all versions of their schemas. The methods raise RegistryNeeded."""

    @property
    def without_defaults(self) -> "Resolver":
        """The resolver that only follows renames."""

    @property
    def has_met_defaults(self) -> bool:
        """False if no record so far can have received a default."""

    def applied(self, uses: Iterable[SchemaUse]) -> frozenset[Hashable]:
        """Return the edits for records with some schemas. Usually there are none. Texts that were
        decoded with equal edits are equal."""

    def resolved(
        self, text: bytes, schema: RegisteredSchema, framed: Framed, limit: int, *, is_key: bool
    ) -> bytes:
        """Add the named fields that a decoded text lacks. Raises ValueError if they would exceed
        the limit in bytes."""
