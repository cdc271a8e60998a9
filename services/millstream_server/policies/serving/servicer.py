"""The public ``PolicyService``."""

import secrets
from collections.abc import Iterable
from functools import partial
from typing import Any, Protocol

from millstream.v1 import policy_service_pb2 as pb
from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.broker_policy_service_pb2 import TopicPolicyCounts
from millstream_protocol.v1.metadata_command_pb2 import PolicyRecord
from millstream_server.catalog.items import Action, delete_item
from millstream_server.catalog.limits import POLICIES_MAX, POLICY_TOPICS_MAX
from millstream_server.catalog.names import check_name, invalid, printable_name
from millstream_server.catalog.store import CatalogStore, CatalogTransaction
from millstream_server.catalog.topic_items import TopicItems
from millstream_server.cluster.topic_scope import names_topic
from millstream_server.logs.masking.detectors import DETECTORS
from millstream_server.logs.masking.replacements import replacement_of
from millstream_server.policies import compacted_topics
from millstream_server.policies.binary_records import may_be_keys
from millstream_server.policies.definitions import checked_policy, mask_rule
from millstream_server.policies.risks import condition_warnings, stored_risks
from millstream_server.policies.serving.previews import PolicyPreviews
from millstream_server.policies.topics import compacted_topics_of, removes_lines
from millstream_server.policies.unconfirmed import (
    edited_record,
    follows_renames,
    is_unconfirmed,
    new_record,
    unconfirmed_risks,
)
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


class _Policies(TopicItems[pb.Policy, PolicyRecord]):
    noun = "policy"
    collection = "policies"
    items_max = POLICIES_MAX

    def __init__(self, transaction: CatalogTransaction, method: str, confirm: bool = False) -> None:
        super().__init__(transaction, method)
        self._confirm = confirm

    def delete(self, name: str, revision: int = 0) -> None:
        super().delete(name, revision)
        self._note_end(self.stored[name])

    def _record_of(self, definition: pb.Policy) -> PolicyRecord:
        return PolicyRecord(policy=checked_policy(definition, self.image))

    def _definition_of(self, record: PolicyRecord) -> pb.Policy:
        return record.policy

    def _put(self, wanted: PolicyRecord, old: PolicyRecord | None) -> bool:
        image, log_topics = self.image, self.transaction.store.log_topics
        confirms = (
            self._confirm
            and old is not None
            and (is_unconfirmed(old, image) or compacted_topics.can_be_extended(old, image))
        )
        if old is None or old.policy != wanted.policy:
            compacted_topics.check_supported(wanted.policy, image, log_topics)
        elif not confirms:
            return False
        if old:
            self._note_end(old)
        if old and not confirms:
            record = edited_record(old, wanted.policy)
        else:
            hash_key = old.hash_key if old else secrets.token_bytes(_HASH_KEY_BYTES)
            record = new_record(wanted.policy, hash_key)
        record.covers_compacted = compacted_topics.covers_compacted(
            wanted.policy, None if confirms else old, image, log_topics
        )
        record.follows_renames = follows_renames(wanted.policy, None if confirms else old, image)
        record.updated_by = self.permissions.principal
        record.updated_ms = self.transaction.now_ms
        self.transaction.change.policies.append(record)
        return True

    def _note_end(self, old: PolicyRecord) -> None:
        if removes_lines(old.policy):
            self.transaction.change.ended_policies.add(
                policy=old.policy, start_ms=old.updated_ms, end_ms=self.transaction.now_ms
            )


class PolicyServicer:
    """Stores policies in the catalog."""

    def __init__(
        self, store: CatalogStore, brokers: ApplyingBrokers, previews: PolicyPreviews
    ) -> None:
        self._store = store
        self._brokers = brokers
        self._previews = previews

    async def apply(
        self, request: pb.ApplyPoliciesRequest, caller: Caller
    ) -> pb.ApplyPoliciesResponse:
        """Create and replace policies atomically, and wait until the brokers apply them."""
        records = await _Policies(await self._store.read(caller), "ApplyPolicies").compile(
            request.policies
        )

        async def plan(transaction: CatalogTransaction) -> dict[str, Action]:
            policies = _Policies(transaction, "ApplyPolicies", request.confirm)
            return await policies.apply(records, request.revisions, create_only=request.create_only)

        actions = await self._store.change(plan, caller, validate_only=request.validate_only)
        response = pb.ApplyPoliciesResponse(
            created=Action.CREATED.names_in(actions), updated=Action.UPDATED.names_in(actions)
        )
        for policy in request.policies:
            response.warnings.extend(condition_warnings(policy))
        if records and not request.validate_only:
            response.warnings.extend(map(_fenced_warning, await self._brokers.confirm()))
        return response

    async def delete(
        self, request: pb.DeletePolicyRequest, caller: Caller
    ) -> pb.DeletePolicyResponse:
        """Delete a policy, and wait until the brokers no longer apply it."""
        kind = partial(_Policies, method="DeletePolicy")
        await delete_item(self._store, kind, request.name, request.revision, caller)
        await self._brokers.confirm()
        return pb.DeletePolicyResponse()

    async def list_policies(
        self, request: pb.ListPoliciesRequest, caller: Caller
    ) -> pb.ListPoliciesResponse:
        """Return the visible policies, without the topics that the caller may not describe."""
        policies = _Policies(await self._store.read(caller), "ListPolicies")
        response = pb.ListPoliciesResponse()
        for name, detector in DETECTORS.items():
            response.detectors.add(name=name, description=detector.description)
        image = policies.image
        async for record in policies.listed():
            skipped = self._skipped_topics(image, record, caller)
            stored = response.policies.add(
                policy=record.policy,
                updated_by=record.updated_by,
                updated_ms=record.updated_ms,
                editable=policies.permissions.may_change(record.policy),
                counts=pb.PolicyCounts(),
                unconfirmed=is_unconfirmed(record, image)
                or (bool(skipped) and compacted_topics.can_be_extended(record, image)),
                risks=[
                    *compacted_topics.skipping_risks(record.policy, skipped, image),
                    *unconfirmed_risks(record, image),
                ],
                skipped_topics=skipped,
                revision=policies.revision(record.policy.name),
            )
            stored.policy.topics[:] = policies.permissions.visible_entries(record.policy)
        if response.policies:
            await self._add_counts(response, image, caller)
        return response

    async def test(self, request: pb.TestPolicyRequest, caller: Caller) -> pb.TestPolicyResponse:
        """Preview a definition on stored lines, or on the lines of the request."""
        image = await self._store.newest_image()
        policy = checked_policy(request.policy, image)
        policy.name = policy.name or _DRAFT_NAME
        check_name("policy", policy.name)
        # With the stored key, a preview would compute hashes without the permission for that.
        record = new_record(policy, secrets.token_bytes(_HASH_KEY_BYTES))
        if request.lines:
            response = await self._previews.on_given_lines(record, request.lines, caller)
        else:
            since, until = request.since, request.until
            response = await self._previews.on_stored_lines(record, since, until, caller)
        old = image.catalog.policies.get(policy.name)
        if old and (
            is_unconfirmed(edited_record(old, policy), image)
            or (not removes_lines(policy) and self._skips_as_mask(image, old, caller))
        ):
            response.warnings.append(_unconfirmed_warning(policy))
        return response

    async def hash_value(
        self, request: pb.HashValueRequest, caller: Caller
    ) -> pb.HashValueResponse:
        """Return the replacement of a value."""
        policies = _Policies(await self._store.read(caller), "HashValue")
        permissions = policies.permissions
        record = policies.visible(request.name)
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

    def _skipped_topics(self, image: Image, record: PolicyRecord, caller: Caller) -> list[str]:
        if record.covers_compacted:
            return []
        names = compacted_topics_of(record.policy, image, self._store.log_topics)
        return [name for name in names if caller.access.permits(TOPIC, name, Operation.DESCRIBE)]

    def _skips_as_mask(self, image: Image, record: PolicyRecord, caller: Caller) -> bool:
        return not removes_lines(record.policy) and bool(
            self._skipped_topics(image, record, caller)
        )

    async def _add_counts(
        self, response: pb.ListPoliciesResponse, image: Image, caller: Caller
    ) -> None:
        """Add the counts of all brokers, and the risks that they show."""
        with_keys: set[str] = set()
        totals = {stored.policy.name: stored.counts for stored in response.policies}
        counts, failures = await self._brokers.counts()
        for own in counts:
            if own.policy in totals and caller.access.permits(TOPIC, own.topic, Operation.DESCRIBE):
                totals[own.policy].lines += own.counts.lines
                totals[own.policy].size_bytes += own.counts.size_bytes
                totals[own.policy].recent_error_lines += own.counts.recent_error_lines
                totals[own.policy].recent_rejected_records += own.counts.recent_rejected_records
                totals[own.policy].recent_passed_records += own.counts.recent_passed_records
                if may_be_keys(own, image):
                    with_keys.add(own.policy)
        for stored in response.policies:
            risks = stored_risks(stored, may_reject_keys=stored.policy.name in with_keys)
            stored.risks[:] = [*risks, *stored.risks]
        for node_id, failure in sorted(failures.items()):
            response.warnings.append(f"The counts lack broker {node_id}, which {failure}.")


def _fenced_warning(node_id: int) -> str:
    return (
        f"Broker {node_id} is down, and will apply the policies when it returns. If it is only cut "
        "off from the cluster, it may still store the lines that reach it unchanged until then."
    )


def _unconfirmed_warning(policy: pb.Policy) -> str:
    overlap = " The count may include lines that the sample has already chosen to keep."
    return "This is the effect once the policy is confirmed." + (
        overlap if policy.HasField("sample") else ""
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
