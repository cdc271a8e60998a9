"""The calls of ``PolicyService``."""

from collections.abc import Iterable
from typing import Any

from millstream._admin.alerts.messages import build
from millstream._admin.operation import Operation
from millstream._admin.policies import messages
from millstream._admin.policies.types import Policy, PolicyChanges, PolicyInfo, PolicyTrial
from millstream._client.methods import Method, Q, R, method_of
from millstream._errors import InvalidRequestError, UnknownResourceError, UnsupportedError
from millstream._search.request import Time, time_text
from millstream.v1 import policy_service_pb2 as pb

_LIST = method_of(pb.ListPoliciesRequest, pb.ListPoliciesResponse)
_HASH = method_of(pb.HashValueRequest, pb.HashValueResponse)
# A test searches all lines of its time range, and a change waits for every broker.
_TEST = method_of(pb.TestPolicyRequest, pb.TestPolicyResponse, slow=True)
_APPLY = method_of(pb.ApplyPoliciesRequest, pb.ApplyPoliciesResponse, slow=True)
# A retry could fail because the first attempt has succeeded.
_CREATE = method_of(pb.ApplyPoliciesRequest, pb.ApplyPoliciesResponse, idempotent=False, slow=True)
_DELETE = method_of(pb.DeletePolicyRequest, pb.DeletePolicyResponse, idempotent=False, slow=True)


async def apply_policies(
    operation: Operation, policies: Iterable[Policy], *, create_only: bool, validate_only: bool
) -> PolicyChanges:
    """Create and replace policies atomically."""
    definitions = list(map(messages.policy_message, policies))
    response = await _call(
        operation,
        _CREATE if create_only else _APPLY,
        policies=definitions,
        create_only=create_only,
        validate_only=validate_only,
    )
    actions = {
        **{definition.name: "unchanged" for definition in definitions},
        **dict.fromkeys(response.created, "created"),
        **dict.fromkeys(response.updated, "updated"),
    }
    return PolicyChanges(actions, tuple(response.warnings))


async def list_policies(operation: Operation) -> list[PolicyInfo]:
    """Return the visible policies."""
    response = await _call(operation, _LIST)
    return [messages.info_of(stored, response.warnings) for stored in response.policies]


async def list_detectors(operation: Operation) -> dict[str, str]:
    """Return the description of each built-in detector."""
    response = await _call(operation, _LIST)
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
    if lines is not None:
        lines = [lines] if isinstance(lines, str) else list(lines)
        if not lines:  # The broker would try stored lines instead.
            raise InvalidRequestError("there are no lines to test")
    if isinstance(policy, str):
        policy = (await describe_policy(operation, policy)).policy
    response = await _call(
        operation,
        _TEST,
        policy=messages.policy_message(policy),
        since=time_text("since", since),
        until=time_text("until", until),
        lines=lines,
    )
    return messages.trial_of(response)


async def delete_policy(operation: Operation, name: str) -> None:
    """Delete a policy."""
    await _call(operation, _DELETE, name=name)


async def hash_value(operation: Operation, name: str, value: str) -> str:
    """Return the text with which a policy replaces a value."""
    return (await _call(operation, _HASH, name=name, value=value)).replacement


async def _call(operation: Operation, method: Method[Q, R], /, **values: Any) -> R:
    try:
        return await operation.call(method, build(method.request, **values))
    except UnsupportedError as error:
        if "retry" in error.details:  # a node that has the service explains the problem itself
            raise
        raise UnsupportedError(
            f"policies need brokers that are newer than version 0.4.0 ({error.message})"
        ) from None
