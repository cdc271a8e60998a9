"""Finds out whether a rule's fields have disappeared with a parser.

A window without a field proves nothing, because the field may be rare, and the parser may never
have matched these lines. A search therefore looks for the field in all stored lines, newest first.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress

from millstream.v1.search_service_pb2 import SearchRequest
from millstream_protocol.errors import ServiceError
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.search.gather.context import SearchContext
from millstream_server.search.service import Searches

# This is shorter than the time for which a rule may lack a field before it fails.
_SEARCH_S = 20.0


class FieldLookup:
    """The results for one set of parsers."""

    def __init__(self, context: SearchContext) -> None:
        self._context = context
        #: The fields that have been looked up, or are being looked up.
        self.asked: set[str] = set()
        #: The fields that are not lost.
        self.kept: set[str] = set()

    async def run(
        self, topics: Sequence[str], probes: Mapping[str, str], caller: Caller, *, is_unused: bool
    ) -> None:
        """Look for some fields, given the query that finds each. A rule that ``is_unused`` has had
        none of them, so it loses nothing if its topics are empty. In doubt, a field is lost."""
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(_SEARCH_S):
                    is_empty = is_unused and not await self._finds(topics, "", caller)
                    for name, query in probes.items():
                        if is_empty or await self._finds(topics, query, caller):
                            self.kept.add(name)
        except ServiceError:  # The next tick tries again.
            self.asked -= probes.keys()

    async def _finds(self, topics: Sequence[str], query: str, caller: Caller) -> bool:
        request = SearchRequest(topics=topics, query=query, limit=1)
        responses = [each async for each in Searches(self._context).run(request, caller)]
        return any(response.hits for response in responses)
