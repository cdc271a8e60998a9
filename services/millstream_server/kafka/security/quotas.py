"""DescribeClientQuotas and AlterClientQuotas (KIP-546).

Kafka names the default entity with null, and gRPC names it with the empty string.
"""

from collections import Counter
from collections.abc import Sequence

from millstream.v1 import security_service_pb2 as pb
from millstream_server.kafka.admin.changes import check_once, errors_into
from millstream_server.kafka.protocol.messages import alter_client_quotas as alter
from millstream_server.kafka.protocol.messages import describe_client_quotas as describe
from millstream_server.kafka.protocol.route import Call
from millstream_server.kafka.security.service import Service, invalid
from millstream_server.security.serving.servicer import SecurityServicer

# The field of ``QuotaEntity`` for each of Kafka's entity types.
_FIELDS = {"user": "user", "client-id": "client_id"}
_EXACT, _DEFAULT, _ANY = range(3)


async def describe_quotas(
    service: Service, request: describe.DescribeClientQuotasRequest, call: Call
) -> describe.DescribeClientQuotasResponse:
    """Serve DescribeClientQuotas."""
    response = describe.DescribeClientQuotasResponse(entries=None)
    with errors_into(response):
        _check_filter(request.components)
        listed = await service.call(SecurityServicer.list_quotas, pb.ListQuotasRequest(), call)
        response.entries = [
            describe.EntryData(
                entity=[describe.EntityData(*part) for part in names.items()],
                values=[describe.ValueData(*limit) for limit in sorted(quota.limits.items())],
            )
            for quota in listed.quotas
            if _matches(request, names := _names_of(quota.entity))
        ]
    return response


async def alter_quotas(
    service: Service, request: alter.AlterClientQuotasRequest, call: Call
) -> alter.AlterClientQuotasResponse:
    """Serve AlterClientQuotas. The changes of one entity succeed or fail together."""
    counts = Counter(map(_key_of, request.entries))
    results = []
    for entry in request.entries:
        results.append(result := alter.EntryData(entity=entry.entity))
        with errors_into(result):
            check_once(counts[_key_of(entry)], "this entity")
            grpc_request = _grpc_request_of(entry, request.validate_only)
            if entry.ops:
                await service.call(SecurityServicer.alter_quotas, grpc_request, call)
    return alter.AlterClientQuotasResponse(entries=results)


def _check_types(types: Sequence[str]) -> None:
    for entity_type in types:
        if entity_type == "ip":
            raise invalid(
                "quotas for IP addresses are not supported: set connection_count or request_rate "
                "for a user or a client id"
            )
        if entity_type not in _FIELDS:
            raise invalid(f"the entity type {entity_type[:100]!r} is neither user nor client-id")
    if len(set(types)) < len(types):
        raise invalid("an entity type appears more than once")


def _check_filter(components: Sequence[describe.ComponentData]) -> None:
    _check_types([component.entity_type for component in components])
    for component in components:
        if component.match_type not in (_EXACT, _DEFAULT, _ANY):
            raise invalid(f"there is no match type {component.match_type}")
        if (component.match_type == _EXACT) != (component.match is not None):
            raise invalid("an exact match needs a name, and the other match types take none")


def _names_of(entity: pb.QuotaEntity) -> dict[str, str | None]:
    present = {field.name: name or None for field, name in entity.ListFields()}
    return {kind: present[field] for kind, field in _FIELDS.items() if field in present}


def _matches(request: describe.DescribeClientQuotasRequest, names: dict[str, str | None]) -> bool:
    """A strict filter excludes entities with a type that the filter does not name."""
    if request.strict and len(names) != len(request.components):
        return False
    return all(
        component.entity_type in names
        and (component.match_type == _ANY or names[component.entity_type] == component.match)
        for component in request.components
    )


def _key_of(entry: alter.EntryData) -> frozenset[tuple[str, str | None]]:
    return frozenset((component.entity_type, component.entity_name) for component in entry.entity)


def _grpc_request_of(entry: alter.EntryData, validate_only: bool) -> pb.AlterQuotasRequest:
    _check_types([component.entity_type for component in entry.entity])
    grpc_request = pb.AlterQuotasRequest(validate_only=validate_only)
    for component in entry.entity:
        if component.entity_name == "":
            raise invalid(f"the name of the {component.entity_type} is empty")
        setattr(grpc_request.entity, _FIELDS[component.entity_type], component.entity_name or "")
    if len({op.key for op in entry.ops}) < len(entry.ops):
        raise invalid("a quota appears more than once")
    grpc_request.set.update({op.key: op.value for op in entry.ops if not op.remove})
    grpc_request.unset.extend(op.key for op in entry.ops if op.remove)
    return grpc_request
