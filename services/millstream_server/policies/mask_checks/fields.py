"""Finds the fields of a mask that the stored lines spell differently."""

import asyncio
from contextlib import aclosing

from millstream.shared.wording import similar
from millstream.v1.policy_service_pb2 import Policy
from millstream.v1.search_fields_pb2 import ListFieldsRequest
from millstream.v1.search_service_pb2 import SearchRequest
from millstream_protocol.errors import ServiceError
from millstream_server.policies.definitions import condition_of
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.text.code_spans import as_code, listed_as_code
from millstream_server.search.list_fields import list_fields
from millstream_server.search.service import Searches

_SIMILARITY_MIN = 0.8
_SEARCH_S = 10


async def misspelled_fields(
    policy: Policy, searches: Searches, previewed: SearchRequest, caller: Caller
) -> list[str]:
    """Return a warning for each masked field that no line has, if a line has a similar one."""
    request = ListFieldsRequest(
        topics=previewed.topics,
        query=condition_of(policy),
        since=previewed.since,
        until=previewed.until,
        top=0,
        provisional=True,
    )
    names: set[str] = set()
    responses = list_fields(searches, request, caller)
    try:
        async with asyncio.timeout(_SEARCH_S), aclosing(responses):
            async for response in responses:
                for path in (field.name.lower() for field in response.list.fields):
                    names.update((path, *path.split(".")))  # A mask finds a field at any depth.
                if names.issuperset(map(str.lower, policy.mask.fields)):
                    break
    except TimeoutError:
        pass  # The newest lines have been searched.
    except ServiceError as error:
        return [f"The spelling of the mask's fields could not be checked: {error.message}."]
    warnings = []
    for field in policy.mask.fields:
        near = similar(field.lower(), names, 3, _SIMILARITY_MIN)
        if near and field.lower() not in names:
            meant = listed_as_code(near, " or ")
            warnings.append(
                f"No searched line has the field {as_code(field)}. Did you mean {meant}?"
            )
        await asyncio.sleep(0)
    return warnings
