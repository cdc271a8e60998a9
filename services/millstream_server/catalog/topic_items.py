"""The rules that parsers and policies share. They belong to topics, and not to a user."""

import asyncio
from abc import abstractmethod
from collections.abc import Sequence
from typing import ClassVar

from millstream.v1.parser_service_pb2 import Parser
from millstream.v1.policy_service_pb2 import Policy
from millstream_protocol.errors import ServiceError
from millstream_server.catalog.items import Items
from millstream_server.catalog.names import check_names, invalid
from millstream_server.catalog.store import CatalogTransaction
from millstream_server.catalog.topic_permissions import TopicItemPermissions
from millstream_server.runtime.rpc.audit import listed


class TopicItems[Definition: Parser | Policy, Stored](Items[Stored, Stored]):
    """``method`` names the call in the audit log, and ``topic`` limits it to one topic."""

    items_max: ClassVar[int]

    def __init__(self, transaction: CatalogTransaction, method: str, topic: str = "") -> None:
        super().__init__(transaction)
        self.permissions = TopicItemPermissions(transaction.store, transaction.caller, topic)
        self._method = method

    async def compile(self, definitions: Sequence[Definition]) -> dict[str, Stored]:
        """Check the definitions of a request, authorize their topics, and return their records.
        This is slow, so call it before the transaction that blocks other changes."""
        if len(definitions) > self.items_max:
            raise invalid(f"a cluster can have at most {self.items_max} {self.collection}")
        check_names(self.noun, (definition.name for definition in definitions))
        records = {}
        entries: set[str] = set()
        for definition in definitions:
            try:
                records[definition.name] = self._record_of(definition)
            except ServiceError as error:
                # Without the details, the SDK raises InvalidRequestError also for a bad query.
                message = f"{self._label(definition.name)}: {error.message}"
                raise ServiceError(error.reason, message) from None
            complete = self._definition_of(records[definition.name])
            self.permissions.check_change(complete, self._method, is_stored=False)
            entries.update(complete.topics)
            await asyncio.sleep(0)
        self.transaction.caller.add_to_audit({"topics": listed(sorted(entries))})
        return records

    @abstractmethod
    def _record_of(self, definition: Definition) -> Stored:
        """Check a definition, and fill in its defaults."""

    @abstractmethod
    def _definition_of(self, record: Stored) -> Definition:
        """Return the public part of a record."""

    def _is_visible(self, item: Stored) -> bool:
        return bool(self.permissions.visible_entries(self._definition_of(item)))

    def _check_change(self, item: Stored) -> None:
        self.permissions.check_change(self._definition_of(item), self._method, is_stored=True)
