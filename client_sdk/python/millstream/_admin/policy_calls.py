"""The calls of ``PolicyService``."""

from collections.abc import Iterable, Mapping

from millstream._admin.catalog_calls import (
    actions_by_name,
    call_for,
    known_revisions,
    lines_to_test,
)
from millstream._admin.operation import Operation
from millstream._admin.policies import messages
from millstream._admin.policies.types import Policy, PolicyChanges, PolicyInfo, PolicyTrial
from millstream._client.moments import Time, time_text
from millstream._errors import UnknownResourceError
from millstream.shared.rpc_method import method_of
from millstream.v1 import policy_service_pb2 as pb

_LIST = method_of(pb.ListPoliciesRequest, pb.ListPoliciesResponse)
_HASH = method_of(pb.HashValueRequest, pb.HashValueResponse)
# A test searches all lines of its time range, and a change waits for every broker.
_TEST = method_of(pb.TestPolicyRequest, pb.TestPolicyResponse, slow=True)
_APPLY = method_of(pb.ApplyPoliciesRequest, pb.ApplyPoliciesResponse, slow=True)
# A retry could fail because the first attempt has succeeded.
_APPLY_ONCE = method_of(
    pb.ApplyPoliciesRequest, pb.ApplyPoliciesResponse, idempotent=False, slow=True
)
_DELETE = method_of(pb.DeletePolicyRequest, pb.DeletePolicyResponse, idempotent=False, slow=True)


async def apply_policies(
    operation: Operation,
    policies: Iterable[Policy],
    *,
    create_only: bool,
    validate_only: bool,
    confirm: bool = False,
    revisions: Mapping[str, int] | None = None,
) -> PolicyChanges:
    """Create and replace policies atomically."""
    definitions = list(map(messages.policy_message, policies))
    revisions = known_revisions(revisions)
    response = await call_for(
        operation,
        _APPLY_ONCE if create_only or revisions else _APPLY,
        policies=definitions,
        create_only=create_only,
        validate_only=validate_only,
        confirm=confirm,
        revisions=revisions,
    )
    names = (definition.name for definition in definitions)
    actions = actions_by_name(names, response.created, response.updated)
    return PolicyChanges(actions, tuple(response.warnings))


async def list_policies(operation: Operation) -> list[PolicyInfo]:
    """Return the visible policies."""
    response = await call_for(operation, _LIST)
    return [messages.info_of(stored, response.warnings) for stored in response.policies]


async def list_detectors(operation: Operation) -> dict[str, str]:
    """Return the description of each built-in detector."""
    response = await call_for(operation, _LIST)
    return {detector.name: detector.description for detector in response.detectors}


async def describe_policy(operation: Operation, name: str) -> PolicyInfo:
    """Return a stored policy."""
    for info in await list_policies(operation):
        if info.name == name:
            return info
    raise UnknownResourceError(f"there is no policy {name}")


async def test_policy(
    operation: Operation,
    policy: Policy | str,
    since: Time | None,
    until: Time | None,
    lines: Iterable[str] | None,
) -> PolicyTrial:
    """Preview a definition, or the stored policy with this name."""
    lines = lines_to_test(lines)
    if isinstance(policy, str):
        policy = (await describe_policy(operation, policy)).policy
    response = await call_for(
        operation,
        _TEST,
        policy=messages.policy_message(policy),
        since=time_text("since", since),
        until=time_text("until", until),
        lines=lines,
    )
    return messages.trial_of(response)


async def delete_policy(operation: Operation, name: str, revision: int) -> None:
    """Delete a policy."""
    await call_for(operation, _DELETE, name=name, revision=revision)


async def hash_value(operation: Operation, name: str, value: str) -> str:
    """Return the text with which a policy replaces a value."""
    return (await call_for(operation, _HASH, name=name, value=value)).replacement
