"""The ``authorized_operations`` fields of responses (KIP-430)."""

from millstream_server.runtime.rpc.access import Access, Operation, ResourceType

# The numbers of the operations that apply to each type of resource.
_OPERATIONS = {
    ResourceType.TOPIC: (3, 4, 5, 6, 7, 8, 10, 11),
    ResourceType.GROUP: (3, 6, 8),
    ResourceType.CLUSTER: (5, 7, 8, 9, 10, 11, 12),
}


def authorized_operations(access: Access, kind: ResourceType, name: str = "") -> int:
    """Return a bit for each operation that the caller may perform on a resource."""
    return sum(
        1 << operation
        for operation in _OPERATIONS[kind]
        if access.permits(kind, name, Operation(operation))
    )
