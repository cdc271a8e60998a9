"""Compares the ACLs of a file for ``millstream cluster apply`` with those of a cluster. No I/O."""

from collections.abc import Iterable, Mapping, Sequence, Set
from dataclasses import dataclass
from typing import TYPE_CHECKING

from millstream_server.cli.commands.security.resources import USER_PREFIX

if TYPE_CHECKING:
    from millstream import Acl


@dataclass(frozen=True)
class AclPlan:
    """The changes to a cluster's ACLs."""

    #: Empty if the file adopts nothing.
    source: str = ""
    missing: Sequence["Acl"] = ()
    #: The existing grants that the source declares for the first time.
    adopted: Sequence["Acl"] = ()
    #: The grants that the source now omits, and that no other source has adopted.
    revoked: Sequence["Acl"] = ()
    #: The grants that the source now omits, and that stay because of another source.
    shared: Sequence["Acl"] = ()
    #: The other ACLs of the file's users that the file lacks.
    undeclared: Sequence["Acl"] = ()


def compare_acls(
    declared: Sequence["Acl"],
    users: Iterable[str],
    source: str,
    existing: Mapping["Acl", Set[str]],
) -> AclPlan:
    """Return the plan for a file. ``existing`` has all ACLs of the cluster, with their sources."""
    principals = {acl.principal for acl in declared} | {USER_PREFIX + name for name in users}
    wanted = set(declared)
    omitted = {acl: sources for acl, sources in existing.items() if acl not in wanted}
    grants = [acl for acl in declared if acl.permission == "ALLOW" and acl in existing]
    return AclPlan(
        source,
        missing=[acl for acl in declared if acl not in existing],
        adopted=[acl for acl in grants if source and source not in existing[acl]],
        revoked=[acl for acl, sources in omitted.items() if sources == {source}],
        shared=[acl for acl, sources in omitted.items() if sources > {source}],
        undeclared=[
            acl
            for acl, sources in omitted.items()
            if acl.principal in principals and source not in sources
        ],
    )
