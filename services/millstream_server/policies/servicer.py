"""The public ``PolicyService``."""

import asyncio
import secrets
from collections.abc import Iterable, Sequence
from typing import Any, Protocol

from millstream.v1 import policy_service_pb2 as pb
from millstream_metadata.image import Image
from millstream_metadata.metadata_version import (
    check_policies_allowed,
    check_policy_confirmations_allowed,
)
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.broker_policy_service_pb2 import TopicPolicyCounts
from millstream_protocol.v1.metadata_command_pb2 import ChangeCatalog, PolicyRecord
from millstream_server.catalog.limits import POLICIES_MAX, POLICY_TOPICS_MAX
from millstream_server.catalog.names import check_name, invalid, printable_name
from millstream_server.catalog.store import CatalogStore
from millstream_server.catalog.topic_permissions import TopicItemPermissions
from millstream_server.cluster.topic_policies import is_compacted, names_topic_of, removes_lines
from millstream_server.cluster.unconfirmed_policies import is_unconfirmed, would_use_own_values
from millstream_server.logs.masking.detectors import DETECTORS
from millstream_server.logs.masking.replacements import replacement_of
from millstream_server.policies.definitions import checked_policy, mask_rule
from millstream_server.policies.previews import PolicyPreviews
from millstream_server.runtime.rpc.access import (
    ANY_TOPIC,
    TOPIC,
    Operation,
    Resource,
    always,
    topics,
)
from millstream_server.runtime.rpc.account import REQUESTS, SEARCH_TIME
from millstream_server.runtime.rpc.audit import Audit, Names, listed
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.search.gather.scope import names_topic

_REQUEST_BYTES_MAX = 2 * 1024 * 1024
_HASH_KEY_BYTES = 32
_DRAFT_NAME = "draft"


class ApplyingBrokers(Protocol):
    """The brokers of the cluster, which apply the policies."""

    async def confirm(self) -> list[int]:
        """Wait until each broker applies all committed policies or is fenced, and return the ids of
        the fenced ones. Raises ServiceError."""

    async def counts(self) -> tuple[list[TopicPolicyCounts], dict[int, str]]:
        """Return the counts of all brokers, and the reason for each broker that did not respond."""


class PolicyServicer:
    """Stores policies in the catalog."""

    def __init__(
        self, store: CatalogStore, brokers: ApplyingBrokers, previews: PolicyPreviews, clock: Clock
    ) -> None:
        self._store = store
        self._brokers = brokers
        self._previews = previews
        self._clock = clock

    async def apply(
        self, request: pb.ApplyPoliciesRequest, caller: Caller
    ) -> pb.ApplyPoliciesResponse:
        """Create and replace policies atomically, and wait until the brokers apply them."""
        policies = await self._checked(request.policies, caller)

        async def plan(image: Image, change: ChangeCatalog) -> pb.ApplyPoliciesResponse:
            check_policies_allowed(image.metadata_version)
            permissions = TopicItemPermissions(self._store, caller)
            if request.confirm:
                check_policy_confirmations_allowed(image.metadata_version)
            response = pb.ApplyPoliciesResponse()
            for policy in policies:
                old = image.catalog.policies.get(policy.name)
                confirms = request.confirm and old is not None and is_unconfirmed(old)
                if old is None:
                    response.created.append(policy.name)
                elif request.create_only:
                    raise ServiceError(
                        Reason.RESOURCE_ALREADY_EXISTS, f"the policy {policy.name} already exists"
                    )
                elif old.policy == policy and not confirms:
                    continue
                else:
                    permissions.check_change(old.policy, "ApplyPolicies", is_stored=True)
                    response.updated.append(policy.name)
                    self._note_end(old, change)
                change.policies.add(
                    policy=policy,
                    hash_key=old.hash_key if old else secrets.token_bytes(_HASH_KEY_BYTES),
                    updated_by=permissions.principal,
                    updated_ms=self._clock.wall_ms(),
                    uses_own_values=confirms or would_use_own_values(policy, image),
                )
            return response

        response = await self._store.change(plan, caller, validate_only=request.validate_only)
        if policies and not request.validate_only:
            response.warnings.extend(map(_fenced_warning, await self._brokers.confirm()))
        return response

    async def delete(
        self, request: pb.DeletePolicyRequest, caller: Caller
    ) -> pb.DeletePolicyResponse:
        """Delete a policy, and wait until the brokers no longer apply it."""

        async def plan(image: Image, change: ChangeCatalog) -> pb.DeletePolicyResponse:
            check_policies_allowed(image.metadata_version)
            permissions = TopicItemPermissions(self._store, caller)
            old = _visible_record(image, request.name, permissions)
            permissions.check_change(old.policy, "DeletePolicy", is_stored=True)
            change.removed_policies.append(request.name)
            self._note_end(old, change)
            return pb.DeletePolicyResponse()

        response = await self._store.change(plan, caller)
        await self._brokers.confirm()
        return response

    async def list_policies(
        self, request: pb.ListPoliciesRequest, caller: Caller
    ) -> pb.ListPoliciesResponse:
        """Return the visible policies, without the topics that the caller may not describe."""
        image = await self._store.newest_image()
        response = pb.ListPoliciesResponse()
        for name, detector in DETECTORS.items():
            response.detectors.add(name=name, description=detector.description)
        permissions = TopicItemPermissions(self._store, caller)
        for _, record in sorted(image.catalog.policies.items()):
            if entries := permissions.visible_entries(record.policy):
                stored = response.policies.add(
                    policy=record.policy,
                    updated_by=record.updated_by,
                    updated_ms=record.updated_ms,
                    editable=permissions.may_change(record.policy),
                    counts=pb.PolicyCounts(),
                    unconfirmed=is_unconfirmed(record),
                    skipped_topics=self._skipped_topics(image, record.policy, caller),
                )
                stored.policy.topics[:] = entries
            await asyncio.sleep(0)  # each pattern may be matched with all topics
        if response.policies:
            await self._add_counts(response, caller)
        return response

    async def test(self, request: pb.TestPolicyRequest, caller: Caller) -> pb.TestPolicyResponse:
        """Preview a definition on stored lines, or on the lines of the request."""
        image = await self._store.newest_image()
        check_policies_allowed(image.metadata_version)  # Older leaders cannot search for secrets.
        policy = checked_policy(request.policy, image)
        policy.name = policy.name or _DRAFT_NAME
        check_name("policy", policy.name)
        # With the stored key, a preview would compute hashes without the permission for that.
        record = PolicyRecord(policy=policy, hash_key=secrets.token_bytes(_HASH_KEY_BYTES))
        record.uses_own_values = would_use_own_values(policy, image)
        if request.lines:
            return await self._previews.on_given_lines(record, request.lines, caller)
        return await self._previews.on_stored_lines(record, request.since, request.until, caller)

    async def hash_value(
        self, request: pb.HashValueRequest, caller: Caller
    ) -> pb.HashValueResponse:
        """Return the replacement of a value."""
        image = await self._store.newest_image()
        permissions = TopicItemPermissions(self._store, caller)
        record = _visible_record(image, request.name, permissions)
        if not permissions.may_read_all(record.policy):
            raise ServiceError(
                Reason.PERMISSION_DENIED,
                f"{permissions.principal} does not have the permission READ on all topics of the "
                f"policy {request.name}",
            )
        if not record.policy.mask.hash:
            raise invalid(f"the policy {request.name} does not replace values with hashes")
        rule = mask_rule(record.policy, record.hash_key)
        return pb.HashValueResponse(replacement=replacement_of(rule, request.value))

    async def _checked(self, requested: Sequence[pb.Policy], caller: Caller) -> list[pb.Policy]:
        """Check the definitions of a request, and authorize their topics."""
        if len(requested) > POLICIES_MAX:
            raise invalid(f"a cluster can have at most {POLICIES_MAX} policies")
        image = await self._store.newest_image()  # An ACL may have been created on another node.
        permissions = TopicItemPermissions(self._store, caller)
        policies: dict[str, pb.Policy] = {}
        for policy in requested:
            check_name("policy", policy.name)
            if policy.name in policies:
                raise invalid(f"the policy {policy.name} is declared more than once")
            try:
                policies[policy.name] = checked_policy(policy, image)
            except ServiceError as error:
                raise ServiceError(error.reason, f"policy {policy.name}: {error.message}") from None
            permissions.check_change(policies[policy.name], "ApplyPolicies", is_stored=False)
            await asyncio.sleep(0)
        entries = sorted({entry for policy in policies.values() for entry in policy.topics})
        caller.add_to_audit({"topics": listed(entries)})
        return list(policies.values())

    def _note_end(self, old: PolicyRecord, change: ChangeCatalog) -> None:
        if removes_lines(old.policy):
            change.ended_policies.add(
                policy=old.policy, start_ms=old.updated_ms, end_ms=self._clock.wall_ms()
            )

    def _skipped_topics(self, image: Image, policy: pb.Policy, caller: Caller) -> list[str]:
        return sorted(
            topic.name
            for topic in image.topics.values()
            if names_topic_of(policy, topic, self._store.log_topics)
            and is_compacted(topic)
            and caller.access.permits(TOPIC, topic.name, Operation.DESCRIBE)
        )

    async def _add_counts(self, response: pb.ListPoliciesResponse, caller: Caller) -> None:
        totals = {stored.policy.name: stored.counts for stored in response.policies}
        counts, failures = await self._brokers.counts()
        for own in counts:
            if own.policy in totals and caller.access.permits(TOPIC, own.topic, Operation.DESCRIBE):
                totals[own.policy].lines += own.counts.lines
                totals[own.policy].size_bytes += own.counts.size_bytes
        for node_id, failure in sorted(failures.items()):
            response.warnings.append(f"The counts lack broker {node_id}, which {failure}.")


def _visible_record(image: Image, name: str, permissions: TopicItemPermissions) -> PolicyRecord:
    record = image.catalog.policies.get(name)
    if record is None or not permissions.visible_entries(record.policy):
        raise ServiceError(Reason.UNKNOWN_RESOURCE, f"there is no policy {printable_name(name)}")
    return record


def _fenced_warning(node_id: int) -> str:
    return (
        f"Broker {node_id} is down, and will apply the policies when it returns. If it is only cut "
        "off from the cluster, it may still store the lines that reach it unchanged until then."
    )


def _selected(policies: Iterable[pb.Policy]) -> list[Resource]:
    entries = (entry for policy in policies for entry in policy.topics[:POLICY_TOPICS_MAX])
    return [*topics(entry for entry in entries if names_topic(entry)), ANY_TOPIC]


def _applied_names(request: pb.ApplyPoliciesRequest, names: Names) -> dict[str, Any]:
    """A condition or an expression may quote a secret, so the audit log gets only the actions."""
    return {
        "policies": listed(
            f"{printable_name(policy.name)} ({policy.WhichOneof('action')})"
            for policy in request.policies
        )
    }


def _named_policy(
    request: pb.DeletePolicyRequest | pb.HashValueRequest, names: Names
) -> dict[str, Any]:
    return {"policy": printable_name(request.name)}


POLICY_SERVICE = ServiceRows(
    pb.DESCRIPTOR.services_by_name["PolicyService"],
    MethodRow(
        "ApplyPolicies",
        PolicyServicer.apply,
        Operation.ALTER,
        lambda request: _selected(request.policies[:POLICIES_MAX]),
        Audit(details=_applied_names),
        request_bytes_max=_REQUEST_BYTES_MAX,
    ),
    MethodRow(
        "DeletePolicy",
        PolicyServicer.delete,
        Operation.ALTER,
        always(ANY_TOPIC),
        Audit(details=_named_policy),
    ),
    MethodRow("ListPolicies", PolicyServicer.list_policies, Operation.DESCRIBE, always(ANY_TOPIC)),
    MethodRow(
        "TestPolicy",
        PolicyServicer.test,
        Operation.READ,
        lambda request: _selected([request.policy]),
        quotas=(REQUESTS, SEARCH_TIME),
        request_bytes_max=_REQUEST_BYTES_MAX,
    ),
    MethodRow(
        "HashValue",
        PolicyServicer.hash_value,
        Operation.READ,
        always(ANY_TOPIC),
        Audit(details=_named_policy),
    ),
)
