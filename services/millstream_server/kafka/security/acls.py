"""DescribeAcls, CreateAcls and DeleteAcls (KIP-140, KIP-290).

While authorization is off, the responses are those of a Kafka broker without an authorizer. Tools
such as MirrorMaker 2 take SECURITY_DISABLED to mean that there are no ACLs.
"""

import asyncio
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Any

from millstream.v1 import security_service_pb2 as pb
from millstream_metadata import security_records as records
from millstream_metadata.security import acls
from millstream_metadata.security.log_topics import ClusterLogTopics
from millstream_metadata.security.principals import WILDCARD
from millstream_metadata.security_state import Acl
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.kafka.admin.changes import errors_into
from millstream_server.kafka.protocol.messages import create_acls, delete_acls, describe_acls
from millstream_server.kafka.protocol.route import Call
from millstream_server.kafka.security.service import Service, invalid
from millstream_server.security.serving.limits import ACLS_PER_REQUEST_MAX
from millstream_server.security.serving.servicer import SecurityServicer

_DISABLED = ErrorCode.SECURITY_DISABLED
_DISABLED_MESSAGE = (
    "No authorizer is configured: set authorization.mode to audit or enforce on the nodes, or "
    "prepare the ACLs with `millstream acl`."
)
# In Kafka's enumerations, 0 is UNKNOWN. In gRPC filters, 0 matches every value.
_ANY = 1


class Acls:
    """The valid parts of a request share one metadata write for every 1,000 parts."""

    def __init__(self, service: Service, *, enabled: bool) -> None:
        self._service = service
        self._enabled = enabled

    async def describe(
        self, request: describe_acls.DescribeAclsRequest, call: Call
    ) -> describe_acls.DescribeAclsResponse:
        """Serve DescribeAcls."""
        if not self._enabled:
            return describe_acls.DescribeAclsResponse(0, _DISABLED, _DISABLED_MESSAGE)
        response = describe_acls.DescribeAclsResponse()
        with errors_into(response):
            if (wanted := _filter_of(request)) is not None:
                grpc_request = pb.ListAclsRequest(filter=records.acl_message(wanted))
                listed = await self._service.call(SecurityServicer.list_acls, grpc_request, call)
                response.resources = _by_resource(listed.acls)
        return response

    async def create(
        self, request: create_acls.CreateAclsRequest, call: Call
    ) -> create_acls.CreateAclsResponse:
        """Serve CreateAcls."""
        if not self._enabled:
            disabled = create_acls.AclCreationResult(_DISABLED, _DISABLED_MESSAGE)
            return create_acls.CreateAclsResponse(results=[disabled] * len(request.creations))
        parts = [(creation, create_acls.AclCreationResult()) for creation in request.creations]
        for chunk in _chunks(parts):
            grpc_request = pb.CreateAclsRequest()
            accepted = []
            for creation, result in chunk:
                with errors_into(result):
                    grpc_request.acls.append(records.acl_message(_acl_of(creation)))
                    accepted.append(result)
            if accepted:
                with errors_into(*accepted):
                    await self._service.call(SecurityServicer.create_acls, grpc_request, call)
            await asyncio.sleep(0)
        return create_acls.CreateAclsResponse(results=[result for _, result in parts])

    async def delete(
        self, request: delete_acls.DeleteAclsRequest, call: Call
    ) -> delete_acls.DeleteAclsResponse:
        """Serve DeleteAcls. An ACL is reported for every filter that matches it."""
        if not self._enabled:
            disabled = delete_acls.DeleteAclsFilterResult(_DISABLED, _DISABLED_MESSAGE)
            return delete_acls.DeleteAclsResponse(filter_results=[disabled] * len(request.filters))
        parts = [
            (acl_filter, delete_acls.DeleteAclsFilterResult()) for acl_filter in request.filters
        ]
        for chunk in _chunks(parts):
            accepted = []
            for acl_filter, result in chunk:
                with errors_into(result):
                    if (wanted := _filter_of(acl_filter)) is not None:
                        accepted.append((wanted, result))
            if accepted:
                grpc_request = pb.DeleteAclsRequest(
                    filters=[records.acl_message(f) for f, _ in accepted]
                )
                with errors_into(*(result for _, result in accepted)):
                    done = await self._service.call(
                        SecurityServicer.delete_acls, grpc_request, call
                    )
                    await asyncio.to_thread(
                        _report_matches, done.deleted, accepted, self._service.log_topics
                    )
            await asyncio.sleep(0)
        return delete_acls.DeleteAclsResponse(filter_results=[result for _, result in parts])


def _chunks[T](parts: Sequence[T]) -> Iterator[Sequence[T]]:
    for start in range(0, len(parts), ACLS_PER_REQUEST_MAX):
        yield parts[start : start + ACLS_PER_REQUEST_MAX]


def _acl_of(creation: Any) -> Acl:
    """Raises ServiceError. Kafka has no defaults, so an empty host must not become ``*``."""
    if not (creation.host and creation.resource_name and creation.resource_pattern_type):
        raise invalid("an ACL needs a host, a resource name and a pattern type")
    return acls.validated(
        Acl(
            creation.principal,
            creation.host,
            creation.resource_type,
            creation.resource_name,
            creation.resource_pattern_type,
            creation.operation,
            creation.permission_type,
        )
    )


def _filter_of(acl_filter: Any) -> Acl | None:
    """Return the gRPC filter, or None if no ACL can match. Raises ServiceError."""
    kinds = (
        acl_filter.resource_type_filter,
        acl_filter.pattern_type_filter,
        acl_filter.operation,
        acl_filter.permission_type,
    )
    if min(kinds) < _ANY:
        raise invalid("the filter has an UNKNOWN resource type, pattern type, operation or effect")
    principal = acl_filter.principal_filter
    host = acl_filter.host_filter
    name = acl_filter.resource_name_filter
    # Kafka compares an empty string like any other, but in gRPC it would match every ACL.
    if "" in (principal, host, name):
        return None
    if host not in (None, WILDCARD):
        try:
            host = acls.normalized_host(host)
        except ValueError:
            return None
    numbers: list[Any] = [0 if kind == _ANY else kind for kind in kinds]
    return Acl(principal or "", host or "", numbers[0], name or "", *numbers[1:])


def _by_resource(listed: Sequence[pb.Acl]) -> list[describe_acls.DescribeAclsResource]:
    rules = defaultdict(list)
    for acl in listed:
        rules[acl.resource_type, acl.resource_name, acl.pattern_type].append(
            describe_acls.AclDescription(acl.principal, acl.host, acl.operation, acl.permission)
        )
    return [describe_acls.DescribeAclsResource(*key, found) for key, found in rules.items()]


def _report_matches(
    deleted: Sequence[pb.Acl],
    filters: Sequence[tuple[Acl, delete_acls.DeleteAclsFilterResult]],
    log_topics: ClusterLogTopics,
) -> None:
    reports = {
        acl: delete_acls.DeleteAclsMatchingAcl(
            resource_type=acl.resource_type,
            resource_name=acl.resource_name,
            pattern_type=acl.pattern_type,
            principal=acl.principal,
            host=acl.host,
            operation=acl.operation,
            permission_type=acl.permission,
        )
        for acl in map(records.acl_of, deleted)
    }
    for wanted, result in filters:
        # A filter that equals an ACL has no unset field, so it matches only that ACL.
        if wanted in reports:
            found = [wanted]
        else:
            found = [acl for acl in reports if acls.matches(wanted, acl, log_topics)]
        result.matching_acls = [reports[acl] for acl in found]
